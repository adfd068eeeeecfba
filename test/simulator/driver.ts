/**
 * Passes events to the core of a simulated node and performs the resulting effects. Unlike the
 * server's driver, it does not catch exceptions: a bug in the core ends the run.
 */

import type { NodeId } from "../../src/core/base/ids.ts";
import type { Effect, Event } from "../../src/core/events.ts";
import type { Message } from "../../src/core/messages.ts";
import { runJob } from "../../src/core/redis/run.ts";
import { Lua } from "../../src/server/redis/lua.ts";
import type { Host, SimIncarnation, UntimedEvent } from "./host.ts";
import type { InvariantMonitor } from "./invariant-monitor.ts";
import type { Timeline } from "./timeline.ts";
import type { Trace } from "./trace.ts";

export interface SimDriverDeps {
  readonly tickMs: number;
  readonly timeline: Timeline;
  readonly trace: Trace;
  readonly monitor: InvariantMonitor;
  /**
   * Hook called before each effect. If the hook crashes the node, the node's remaining effects are
   * discarded.
   */
  beforeEffect(node: NodeId, effect: Effect): void;
  onNotice(node: NodeId, effect: Extract<Effect, { kind: "notice" }>): void;
  /** Sends a message to another node. */
  post(from: NodeId, to: NodeId, message: Message): void;
}

/** Length of a simulated event-loop turn. Replica requests within one turn are batched. */
const turnMs = 0.2;

/** Created before any run, because it reads a file. */
const lua = new Lua();

export class SimDriver {
  readonly #deps: SimDriverDeps;

  constructor(deps: SimDriverDeps) {
    this.#deps = deps;
  }

  start(host: Host, incarnation: SimIncarnation): void {
    const { node, clock } = incarnation;
    this.#performEffects(host, incarnation, node.start(clock.now(), clock.measureWallOffset()));
    const { timeline, tickMs } = this.#deps;
    const tick = (): void => {
      if (host.incarnation !== incarnation) return;
      timeline.afterSync(tickMs, tick);
      if (host.backlog !== undefined) return;
      const wallOffsetMs = clock.measureWallOffset();
      this.step(host, incarnation, { kind: "tick", everyMs: tickMs, wallOffsetMs });
    };
    timeline.afterSync(tickMs, tick);
  }

  /**
   * Delivers an event. Drops it if the process has crashed, and queues it if the process is frozen.
   */
  step(host: Host, incarnation: SimIncarnation, untimed: UntimedEvent): void {
    if (host.incarnation !== incarnation) return;
    if (host.backlog !== undefined) {
      host.backlog.push(() => this.step(host, incarnation, untimed));
      return;
    }
    // Add the timestamp in place, which is safe because each event is delivered once. Copying the
    // event took 3 % of the run time.
    const event = untimed as { now?: number };
    event.now = incarnation.clock.now();
    this.#performEffects(host, incarnation, incarnation.node.step(event as Event));
  }

  #performEffects(host: Host, incarnation: SimIncarnation, effects: readonly Effect[]): void {
    for (const effect of effects) {
      this.#deps.beforeEffect(host.id, effect);
      if (host.incarnation !== incarnation) return;
      this.#performEffect(host, incarnation, effect);
    }
  }

  #performEffect(host: Host, incarnation: SimIncarnation, effect: Effect): void {
    const { timeline, trace, monitor } = this.#deps;
    switch (effect.kind) {
      case "send":
        this.#send(host, incarnation, effect.to, effect.message);
        break;
      case "store":
        timeline.markAsyncWork();
        incarnation.store.run(effect.work, (outcome) => {
          if (host.incarnation === incarnation)
            monitor.onStoreResult(host.id, effect.work, outcome);
          timeline.afterSync(0, () =>
            this.step(host, incarnation, { kind: "stored", ticket: effect.ticket, outcome }),
          );
        });
        break;
      case "evaluate": {
        const { ticket, job } = effect;
        const outcome = runJob(job, lua);
        // Some scripts outlast a leader's term, or the deadline of their request.
        const delayMs = job.seed % 16 === 0 ? job.seed % 997 : job.seed % 3;
        timeline.afterSync(delayMs, () =>
          this.step(host, incarnation, { kind: "evaluated", ticket, outcome }),
        );
        break;
      }
      case "reply": {
        const onReply = incarnation.pendingReplies.get(effect.id);
        incarnation.pendingReplies.delete(effect.id);
        timeline.markAsyncWork();
        onReply?.(effect.result);
        break;
      }
      case "schedule-flush":
        timeline.afterSync(turnMs, () => this.step(host, incarnation, { kind: "flush" }));
        break;
      case "notice":
        trace.recordNotice(timeline.now, host.id, effect.notice);
        monitor.onNotice(host.id, effect.notice);
        this.#deps.onNotice(host.id, effect);
        break;
      case "ring":
        monitor.onRingInstalled(host.id, effect.state);
        break;
      case "down":
        break;
    }
  }

  #send(host: Host, incarnation: SimIncarnation, to: NodeId, message: Message): void {
    this.#deps.monitor.onSend(host.id, to, message);
    if (to === host.id) {
      this.#deps.timeline.afterSync(0, () =>
        this.step(host, incarnation, { kind: "message", from: to, message }),
      );
    } else this.#deps.post(host.id, to, message);
  }
}
