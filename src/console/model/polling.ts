/** Polls cluster status and metrics while the page is visible, and keeps their recent history. */
import { useEffect, useState } from "preact/hooks";
import { fetchMetrics, fetchRing, fetchStatus } from "./api.ts";
import type { Cluster } from "./health.ts";
import { hasCounterReset, parseScrape, type Scrape } from "./traffic.ts";

const pollIntervalMs = 2000;
const historyMs = 300_000;
export const staleAfterMs = 3 * pollIntervalMs;

export interface Polled<T> {
  /** The last successful result. It is kept when a later poll fails. */
  readonly data?: T;
  readonly updatedAt?: number;
  readonly error?: unknown;
  readonly isStale?: boolean;
}

export interface ClusterHistory extends Cluster {
  readonly history: readonly { time: number; hints: number; transfers: number }[];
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

export async function loadCluster(previous?: ClusterHistory): Promise<ClusterHistory> {
  const status = await fetchStatus();
  const isSameRing =
    previous?.ring.clusterId === status.clusterId && previous.ring.epoch === status.epoch;
  const ring = isSameRing ? previous.ring : await fetchRing();
  const sample = { time: Date.now(), hints: status.hintsPending, transfers: status.transfers };
  return { status, ring, history: appendSample(previous?.history ?? [], sample) };
}

export async function loadScrapes(previous: readonly Scrape[] = []): Promise<readonly Scrape[]> {
  const scrape = parseScrape(await fetchMetrics(), Date.now());
  const last = previous.at(-1);
  return appendSample(last && hasCounterReset(last, scrape) ? [] : previous, scrape);
}

function appendSample<T extends { time: number }>(history: readonly T[], sample: T): T[] {
  const recent = history.filter(({ time }) => time < sample.time && time > sample.time - historyMs);
  return [...recent, sample];
}
