/** The shopping cart of the Dynamo paper: two devices change it on opposite sides of a partition. */

import { isDeepStrictEqual } from "node:util";
import type { Client } from "../../src/client/api.ts";
import { connect } from "../../src/index.ts";
import { CommandError } from "../cli/exit.ts";
import { DevCluster } from "../dev/dev-cluster.ts";
import { choosePorts } from "../dev/ports.ts";

export type Cart = Readonly<Record<string, number>>;

/** The clients of the two sides. The phone's side has three nodes, and the laptop's two. */
export interface Devices {
  readonly phone: Client<unknown>;
  readonly laptop: Client<unknown>;
}

export interface SplitCart {
  /** What each device read during the partition. */
  readonly during: Readonly<Record<keyof Devices, Cart>>;
  /** What each device read after it. */
  readonly after: Readonly<Record<keyof Devices, Cart>>;
}

const groups = [
  [1, 2, 3],
  [4, 5],
];
/** The key has an owner on each side. */
const key = "cart:2";

/**
 * Runs five nodes in `directory`, and splits them. The phone removes the pen, and the laptop adds a
 * lamp. `onHealed` can use the cluster before it stops.
 */
export async function runSplitCart(
  directory: string,
  onHealed?: (devices: Devices) => Promise<void>,
): Promise<SplitCart> {
  const failure = new AbortController();
  const { signal } = failure;
  const check = (isDone: boolean, what: string): void => {
    signal.throwIfAborted();
    if (!isDone) throw new CommandError("DEMO_NODE", `the cart's nodes did not ${what} in time`);
  };
  const ports = await choosePorts(directory, groups.flat().length, 0);
  await using cluster = new DevCluster({
    directory,
    ports,
    logLevel: "silent",
    onFatal: (error) => failure.abort(error),
  });
  await cluster.start(signal);
  check(await cluster.waitUntilHealthy(signal), "start");
  const options = { routing: "any", valueEncoding: "json" } as const;
  await using phone = await connect(cluster.endpoints.slice(0, 3), options);
  await using laptop = await connect(cluster.endpoints.slice(3), options);
  const read = async () => ({
    phone: (await phone.get(key)).value as Cart,
    laptop: (await laptop.get(key)).value as Cart,
  });

  await phone.patch(key, { book: 1, pen: 2 }, { w: 3 });
  check(await cluster.split(groups, signal), "notice the split");
  await phone.patch(key, { pen: null });
  await laptop.patch(key, { lamp: 1 });
  const during = await read();
  check(await cluster.heal(signal), "reconnect");
  await onHealed?.({ phone, laptop });
  return { during, after: await read() };
}

/** True if each side saw only its own change during the partition, and both changes after it. */
export function isMerged(result: SplitCart): boolean {
  const merged = { book: 1, lamp: 1 };
  return isDeepStrictEqual(result, {
    during: { phone: { book: 1 }, laptop: { book: 1, lamp: 1, pen: 2 } },
    after: { phone: merged, laptop: merged },
  });
}
