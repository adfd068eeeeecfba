/** Polls the cluster while the page is visible. */
import { useEffect, useState } from "preact/hooks";
import { fetchActivity, fetchRing, fetchStatus } from "./api.ts";
import type { Cluster } from "./health.ts";
import { addReply, type History } from "./history.ts";

export const pollIntervalMs = 2000;
const staleAfterMs = 3 * pollIntervalMs;

export interface Polled<T> {
  /** The last successful result. It is kept when a later poll fails. */
  readonly data?: T;
  readonly updatedAt?: number;
  readonly error?: unknown;
  readonly isStale?: boolean;
}

/** Calls `load` with its previous result, one call at a time. */
export function usePolling<T>(load: (previous?: T) => Promise<T>, isEnabled: boolean): Polled<T> {
  const [state, setState] = useState<Polled<T>>({});
  useEffect(() => {
    if (!isEnabled) return undefined;
    let data: T | undefined;
    let updatedAt = Date.now();
    let isLoading = false;
    const poll = () => {
      if (document.hidden) return;
      if (Date.now() - updatedAt > staleAfterMs) setState((old) => ({ ...old, isStale: true }));
      if (isLoading) return;
      isLoading = true;
      load(data).then(
        (result) => {
          isLoading = false;
          data = result;
          updatedAt = Date.now();
          setState({ data, updatedAt });
        },
        (error: unknown) => {
          isLoading = false;
          setState((old) => ({ ...old, error, isStale: true }));
        },
      );
    };
    setState({});
    poll();
    const timer = setInterval(poll, pollIntervalMs);
    document.addEventListener("visibilitychange", poll);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", poll);
    };
  }, [load, isEnabled]);
  return state;
}

export async function loadCluster(previous?: Cluster): Promise<Cluster> {
  const status = await fetchStatus();
  const isSameRing =
    previous?.ring.clusterId === status.clusterId && previous.ring.epoch === status.epoch;
  return { status, ring: isSameRing ? previous.ring : await fetchRing() };
}

/** Fetches what is new, or everything if a node answers that was not in the previous reply. */
export async function loadHistory(previous?: History): Promise<History> {
  const lastMs = previous && Math.max(0, Date.now() - previous.time) + staleAfterMs;
  const reply = await fetchActivity(lastMs);
  const hasNewNode = previous && reply.nodes.some(({ node }) => !previous.reporting.includes(node));
  return addReply(previous, hasNewNode ? await fetchActivity() : reply, Date.now());
}
