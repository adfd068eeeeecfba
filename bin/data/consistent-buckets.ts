/** The parts of import and restore that differ for consistent buckets. */

import { retry } from "../../src/calls/retry.ts";
import type { Client } from "../../src/client/api.ts";
import { isClusterError } from "../../src/errors.ts";
import type { RingState } from "../../src/index.ts";

const attemptsMax = 5;
const backoffMs = 100;

/** Returns `home` if the cluster has that data centre. Otherwise the bucket gets the default. */
export async function usableHome(client: Client, home: unknown): Promise<string | undefined> {
  if (home === undefined) return undefined;
  const { members } = (await client.admin("ring")) as RingState;
  return members.find(({ dc, state }) => dc === home && state === "member")?.dc;
}

/**
 * Repeats a write whose outcome is unknown, as after a failover. The client does not, because another
 * write may have followed it. An import overwrites the key in any case.
 */
export async function repeatIfUnknown(write: () => Promise<unknown>): Promise<void> {
  await retry(write, (error, attempts) => {
    const isUnknown = isClusterError(error) && error.applied === "maybe";
    const mayRepeat = isUnknown && error.code !== "ABORTED" && attempts < attemptsMax;
    return mayRepeat ? attempts * backoffMs : undefined;
  });
}
