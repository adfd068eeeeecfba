/**
 * Passes events to the core of a simulated node and performs the resulting effects. Unlike the
 * server's driver, it does not catch exceptions: a bug in the core ends the run.
 */

import type { NodeId } from "../../src/core/base/ids.ts";
import type { Effect, Event } from "../../src/core/events.ts";
import type { Message } from "../../src/core/messages.ts";
import type { Host, SimIncarnation, UntimedEvent } from "./host.ts";
import type { InvariantMonitor } from "./invariant-monitor.ts";
import type { Timeline } from "./timeline.ts";
import type { Trace } from "./trace.ts";

export interface SimDriverDeps {
  readonly tickMs: number;
  readonly timeline: Timeline;
  readonly trace: Trace;
  readonly watch: InvariantMonitor;
  /** May crash the node, which discards its remaining effects. */
  beforeEffect(node: NodeId, effect: Effect): void;
  noticed(node: NodeId, effect: Extract<Effect, { kind: "notice" }>): void;
  /** Sends a message to another node. */
  post(from: NodeId, to: NodeId, message: Message): void;
}

export class SimDriver {
  readonly #parts: SimDriverDeps;

  constructor(deps: SimDriverDeps) {
    this.#parts = deps;
  }

  start(host: Host, life: SimIncarnation): void {
    this.#performEffects(host, life, life.node.start(life.clock.now()));
    const { timeline, tickMs } = this.#parts;
    const tick = (): void => {
      if (host.life !== life) return;
      timeline.afterSync(tickMs, tick);
      if (host.backlog !== undefined) return;
      life.clock.syncToWallClock();
      this.step(host, life, { kind: "tick", everyMs: tickMs });
    };
    timeline.afterSync(tickMs, tick);
  }

  /**
   * Delivers an event. Drops it if the process has crashed, and queues it if the process is frozen.
   */
  step(host: Host, life: SimIncarnation, untimed: UntimedEvent): void {
    if (host.life !== life) return;
    if (host.backlog !== undefined) {
      host.backlog.push(() => this.step(host, life, untimed));
      return;
    }
    // Each event is delivered once, so it can be mutated. Copying took 3 % of the run time.
    const event = untimed as { now?: number };
    event.now = life.clock.now();
    this.#performEffects(host, life, life.node.step(event as Event));
  }

  #performEffects(host: Host, life: SimIncarnation, effects: readonly Effect[]): void {
    for (const effect of effects) {
      this.#parts.beforeEffect(host.id, effect);
      if (host.life !== life) return;
      this.#performEffect(host, life, effect);
    }
  }

  #performEffect(host: Host, life: SimIncarnation, effect: Effect): void {
    const { timeline, trace, watch } = this.#parts;
    switch (effect.kind) {
      case "send":
        this.#send(host, life, effect.to, effect.message);
        break;
      case "store":
        timeline.markAsyncWork();
        life.store.run(effect.work, (outcome) => {
          if (host.life === life) watch.onStoreResult(host.id, effect.work, outcome);
          timeline.afterSync(0, () =>
            this.step(host, life, { kind: "stored", ticket: effect.ticket, outcome }),
          );
        });
        break;
      case "reply": {
        const onReply = life.pendingReplies.get(effect.id);
        life.pendingReplies.delete(effect.id);
        timeline.markAsyncWork();
        onReply?.(effect.result);
        break;
      }
      case "notice":
        trace.recordNotice(timeline.now, host.id, effect.notice);
        watch.noticed(host.id, effect.notice);
        this.#parts.noticed(host.id, effect);
        break;
      case "ring":
        watch.onRingInstalled(host.id, effect.state);
        break;
      case "down":
        break;
    }
  }

  #send(host: Host, life: SimIncarnation, to: NodeId, message: Message): void {
    this.#parts.watch.onSend(host.id, to, message);
    if (to === host.id) {
      this.#parts.timeline.afterSync(0, () =>
        this.step(host, life, { kind: "message", from: to, message }),
      );
    } else this.#parts.post(host.id, to, message);
  }
}
