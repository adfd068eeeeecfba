/** Tests the probes that precede a request to an owner. */
import { expect, test, vi } from "vitest";
import { startPeers } from "./peers-fixture.ts";

test.each([false, true])(
  "a lost probe is repeated although other replies arrive (new connection: %s)",
  (reconnects) => {
    const [send, onReply] = [vi.fn(), vi.fn()];
    const effects = { send: (_to, message) => message.kind === "probe" && send() };
    const { peers } = startPeers({ started: 5, startedOf: () => 7, effects });
    const { probes } = peers;
    probes.probe(1_000, 2, onReply);
    if (reconnects) peers.onLinkChanged(1_000, 2, true);
    for (let now = 1_050; now <= 1_200; now += 50) {
      probes.recordReply(now, 2);
      probes.watch(now, 2);
    }
    expect(send).toHaveBeenCalledTimes(2);
    probes.receive(1_210, 2, { kind: "probe-reply", started: 7, isDraining: false });
    expect(onReply).toHaveBeenCalledWith(1_210);
  },
);

test.each(["probe", "probe-reply"] as const)(
  "a stop notice that arrives after the restart ends with the new process's %s",
  (kind) => {
    const { peers } = startPeers();
    const { probes } = peers;
    peers.onLinkChanged(0, 2, true);
    probes.receive(1_000, 2, { kind: "probe", started: 7, isDraining: true });
    probes.receive(1_010, 2, { kind: "probe", started: 7, isDraining: false });
    expect(peers.routeTo(2)).toBeUndefined();
    probes.receive(1_020, 2, { kind, started: 900, isDraining: false });
    expect(peers.routeTo(2)).toBe(2);
  },
);
