/** The `status` command under write load. */
import { expect, test } from "vitest";
import { nextPollArgs } from "../../bin/lib/cluster-health.ts";
import { keyOf } from "../../src/core/base/key.ts";
import type { Status } from "../../src/index.ts";
import { World } from "./world.ts";

test("status reports rootsAgree once each partition has matched in some poll", async () => {
  const world = new World({ seed: 7, nodes: 3 });
  await world.start();
  let operations = 0;
  /** Starts a write without waiting for it, so that replicas differ during each poll. */
  const write = (): void => {
    operations += 1;
    void world.ask(1, {
      kind: "put",
      key: keyOf("", Buffer.from(`key ${operations}`)),
      context: undefined,
      value: Buffer.from("value"),
      ttlMs: undefined,
      w: undefined,
      strict: false,
      operation: { at: Math.floor(world.timeline.now), nonce: operations, retried: false },
      deadlineMs: 2_000,
      trace: false,
    });
  };
  const look = async (earlier: object): Promise<Status> => {
    for (let i = 0; i < 8; i++) write();
    return (await world.admin(1, "status", earlier)) as Status;
  };
  let looks = 0;
  let found = await look({});
  while (!found.rootsAgree && looks < 20) {
    expect(await look({})).toMatchObject({ rootsAgree: false });
    looks += 1;
    found = await look(nextPollArgs(found));
  }
  expect(found).toMatchObject({ rootsAgree: true, differing: [] });
  expect(looks).toBeGreaterThan(0);
  // Poll results from an older epoch are discarded.
  const stale = { epoch: found.epoch - 1, differing: [] };
  expect(await look(stale)).toMatchObject({ rootsAgree: false });
});
