/**
 * One nemesis run: injects seeded faults into a cluster of real processes under load, heals it,
 * waits for convergence and checks the result. Processes and mounts are removed even on failure.
 */
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import type { Random } from "../../src/core/base/random.ts";
import { Cluster, copies, type Door, isWell } from "./cluster.ts";
import { type Ability, examine, type Finding } from "./doctor.ts";
import { gather, settle } from "./ending.ts";
import { type CallCounts, countsOf, History, type HistoryWrite } from "./history.ts";
import { judge } from "./judge.ts";
import type { Kind, Scene } from "./kind.ts";
import { kinds } from "./kinds.ts";
import { callMsMax, Lanes, until, wait } from "./lanes.ts";
import { Mending } from "./mending.ts";
import { openHub } from "./namespaces.ts";
import { type Strike, scheduleOf, streamOf } from "./schedule.ts";
import { Undoing } from "./undoing.ts";
import { mountImage, mountMemory } from "./volumes.ts";

export interface NemesisOptions {
  readonly seed: number;
  /** Duration of the fault phase. */
  readonly seconds: number;
  readonly nodes: number;
  /** Directory of the built package. */
  readonly package: string;
  /** Names of the faults to exclude. */
  readonly without: readonly string[];
  /** Multiplier for the fault rate. */
  readonly pace: number;
  /** Enables mutual TLS. */
  readonly isClosed: boolean;
  /** The hub namespace, if this process runs in one. */
  readonly hub?: string | undefined;
  /** Directory in which to keep the logs, the history and the node data. */
  readonly keep?: string | undefined;
  readonly settleMsMax: number;
  readonly say: (line: string) => void;
}

export interface Outcome {
  readonly seed: number;
  readonly findings: readonly Finding[];
  readonly wrongs: readonly string[];
  /** Number of injections, by fault name. */
  readonly strikes: Readonly<Record<string, number>>;
  /** Faults that this machine does not support. */
  readonly skipped: readonly string[];
  readonly deaths: readonly string[];
  readonly calls: CallCounts;
  readonly writes: Readonly<Record<HistoryWrite["outcome"], number>>;
  readonly settleMs: number;
  readonly keys: number;
}

const startMsMax = 90_000;
const superviseMs = 500;
const volumeBytes = { memory: 96 << 20, image: 384 << 20 };

export async function runNemesis(options: NemesisOptions): Promise<Outcome> {
  const undoing = new Undoing();
  try {
    const outcome = await new Run(options, undoing).run();
    undoing.all();
    return { ...outcome, wrongs: [...outcome.wrongs, ...undoing.failures] };
  } finally {
    undoing.all();
  }
}

class Run {
  readonly #options: NemesisOptions;
  readonly #undoing: Undoing;
  readonly #scratch: string;
  readonly #history: History;
  readonly #wrongs: string[] = [];
  readonly #strikes: Record<string, number> = {};
  readonly #beganAt = performance.now();

  constructor(options: NemesisOptions, undoing: Undoing) {
    this.#options = options;
    this.#undoing = undoing;
    this.#scratch = options.keep ?? mkdtempSync(join(tmpdir(), "everwrite-nemesis-"));
    const path = this.#scratch;
    mkdirSync(path, { recursive: true, mode: 0o700 });
    undoing.add(`removing ${path}`, () => {
      if (options.keep !== undefined) return;
      rmSync(path, { recursive: true, force: true, maxRetries: 5 });
    });
    this.#history = new History(join(path, "history.ndjson"));
  }

  async run(): Promise<Outcome> {
    const { seed, seconds, without, pace, settleMsMax } = this.#options;
    const findings = examine(this.#scratch);
    const usable = this.#usable(findings);
    const chosen = kinds.filter(({ name }) => !without.includes(name));
    const isOffered = ({ needs }: Kind): boolean => needs.every((ability) => usable.has(ability));
    const place = pathToFileURL(join(this.#options.package, "src", "index.js"));
    const door = (await import(place.href)) as Door;
    const [scene, history, wrongs] = [await this.#open(door, usable), this.#history, this.#wrongs];
    const { cluster } = scene;
    this.#say("", `${cluster.nodes.length} nodes are ready`);
    const undoing = this.#undoing;
    const lanes = await Lanes.start({ seed, cluster, door, history, undoing });
    const paced = chosen.filter(isOffered).map(({ name, everyMs }) => {
      return { name, everyMs: Math.max(1, Math.round(everyMs / pace)) };
    });
    const schedule = scheduleOf(seed, { ms: seconds * 1_000, kinds: paced });
    await this.#strikeAll(scene, schedule);
    this.#say("", "healing");
    const settleMs = await settle({ scene, lanes, history, wrongs, settleMsMax });
    this.#say("", `replicas converged after ${settleMs} ms`);
    const parts = { door, package: this.#options.package };
    const evidence = await gather({ scene, history, wrongs }, parts);
    history.close();
    wrongs.push(...judge({ door, writes: history.writes, ...evidence }), ...history.wrongs);
    for (const node of cluster.nodes) wrongs.push(...node.wrongs);
    const writes = { acked: 0, maybe: 0, failed: 0 };
    for (const { outcome } of history.writes) writes[outcome] += 1;
    return {
      ...{ seed, findings, settleMs, writes, strikes: this.#strikes },
      wrongs: [...new Set(wrongs)],
      skipped: chosen.filter((kind) => !isOffered(kind)).map(({ name }) => name),
      deaths: cluster.nodes.flatMap(({ deaths }) => deaths),
      calls: countsOf(history.calls),
      keys: evidence.reads.size,
    };
  }

  #usable(findings: readonly Finding[]): ReadonlySet<Ability> {
    const works = findings.filter(({ why }) => why === undefined).map(({ ability }) => ability);
    const usable = new Set(works);
    if (this.#options.hub === undefined) usable.delete("namespaces");
    // With namespaces, the source address identifies the connecting host.
    else usable.add("links");
    return usable;
  }

  async #open(door: Door, usable: ReadonlySet<Ability>): Promise<Scene> {
    const { seed, nodes: size, isClosed, hub: hubName } = this.#options;
    const [scratch, undoing] = [this.#scratch, this.#undoing];
    const hub = hubName === undefined ? undefined : openHub(hubName, undoing, true);
    const memory = usable.has("memory-disk")
      ? mountMemory(join(scratch, "memory"), volumeBytes.memory, undoing)
      : undefined;
    const image = usable.has("image")
      ? mountImage(join(scratch, "rack"), volumeBytes.image, undoing)
      : undefined;
    const cluster = new Cluster({
      ...{ package: this.#options.package, door, scratch, isClosed, hub, undoing },
      random: streamOf(seed, "places"),
      // The last node uses the small tmpfs. The three nodes before it share the ext4 image, so a
      // power cut hits every replica of some keys.
      volumeOf: (place) => {
        if (place === size) return memory?.path;
        return place < size && place >= size - copies ? image?.path : undefined;
      },
    });
    const mending = new Mending((error) => this.#wrongs.push(`healing failed: ${String(error)}`));
    for (let i = 0; i < size; i++) await cluster.add();
    const [founder, ...others] = cluster.nodes;
    for (const nodes of [founder === undefined ? [] : [founder], others]) {
      for (const node of nodes) cluster.start(node);
      const areReady = (): boolean => nodes.every(({ isReady }) => isReady);
      await until(areReady, { msMax: startMsMax, what: "nodes to become ready" });
    }
    const client = await cluster.connect({ routing: "any", timeoutMs: callMsMax });
    undoing.add("closing a client", () => void client.close().catch(() => undefined));
    await cluster.until(client, { msMax: startMsMax, holds: (status) => isWell(status, size) });
    return { cluster, client, mending, isClosed, hub, memory, image, size };
  }

  async #strikeAll(scene: Scene, schedule: readonly Strike[]): Promise<void> {
    const { cluster } = scene;
    const beganAt = performance.now();
    const endsAt = beganAt + this.#options.seconds * 1_000;
    const supervisor = setInterval(() => {
      for (const node of cluster.nodes) if (node.hasDied) cluster.start(node);
    }, superviseMs);
    try {
      for (const { atMs, kind, random } of schedule) {
        await wait(beganAt + atMs - performance.now());
        // Injection can fall behind on a slow machine. Skip the faults left at the deadline.
        if (performance.now() > endsAt) break;
        const what = await this.#strike(scene, kind, random);
        if (what === "") continue;
        this.#strikes[kind] = (this.#strikes[kind] ?? 0) + 1;
        this.#say(kind, what);
      }
      await wait(endsAt - performance.now());
    } finally {
      clearInterval(supervisor);
    }
  }

  /**
   * A failed injection is a violation, because the run would otherwise test less than it reports.
   */
  async #strike(scene: Scene, name: string, random: Random): Promise<string> {
    try {
      return (await kinds.find((one) => one.name === name)?.strike(scene, random)) ?? "";
    } catch (error) {
      this.#wrongs.push(`cannot inject fault ${name}: ${String(error)}`);
      return "";
    }
  }

  #say(what: string, more: string): void {
    const at = ((performance.now() - this.#beganAt) / 1_000).toFixed(1);
    this.#history.say({ fault: what, atMs: this.#history.nowMs, more });
    this.#options.say(`${at.padStart(6)} s  ${what.padEnd(11)} ${more}`);
  }
}
