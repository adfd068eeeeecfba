/** Peer connections: admission, message loss and reconnection. */
import { afterEach, describe, expect, test } from "vitest";
import type { Message } from "../../../src/core/messages.ts";
import { FrameWriter } from "../../../src/core/protocol/codec.ts";
import {
  type PeerSecrets,
  ProofVerifier,
  parseSecrets,
  prove,
} from "../../../src/server/auth/peer-proof.ts";
import type { PeerAuthenticator } from "../../../src/server/connections/peers.ts";
import {
  closeAll,
  closers,
  knock,
  leftBy,
  type Port,
  page,
  ping,
  portsFor,
  start,
  survey,
} from "../peer-world.ts";
import { clusterId, openGate, openPort, ringOf, until } from "../wires.ts";

afterEach(closeAll);

test("messages on all lanes arrive with their sender's ID", async () => {
  const world = await portsFor(2);
  const [first, second] = [start(world, 1), start(world, 2)];
  await until(() => first.links.length === 1 && second.links.length === 1);
  expect([first.links, second.links]).toEqual([["2 up"], ["1 up"]]);
  for (const message of [ping(1), survey(2), page(3)]) first.peers.send(2, message);
  second.peers.send(1, ping(4));
  await until(() => second.received.length === 3 && first.received.length === 1);
  expect(second.received.map(({ from, message }) => `${from} ${message.kind}`).sort()).toEqual([
    "1 hints-reply",
    "1 ping",
    "1 survey",
  ]);
  expect(first.received).toEqual([{ from: 2, message: ping(4) }]);
});

test("each message arrives with the epoch in which it was sent", async () => {
  const world = await portsFor(2);
  const [first, second] = [start(world, 1), start(world, 2)];
  await until(() => first.links.includes("2 up"));
  const { epoch } = world.ring;
  first.peers.send(2, survey(1));
  first.peers.setRing({ ...world.ring, epoch: epoch + 1 });
  first.peers.send(2, survey(2));
  await until(() => second.received.length === 2);
  expect(second.epochs).toEqual([epoch, epoch + 1]);
});

test("order is kept within a lane, across many frames", async () => {
  const world = await portsFor(2);
  const [first, second] = [start(world, 1), start(world, 2)];
  await until(() => first.links.includes("2 up"));
  for (let i = 0; i < 50_000; i++) first.peers.send(2, survey(i));
  await until(() => second.received.length === 50_000);
  expect(
    second.received.every(({ message }, i) => "request" in message && message.request === i),
  ).toBe(true);
});

test("a stopped peer is reported down and reconnects after a restart", async () => {
  const world = await portsFor(2);
  const first = start(world, 1);
  const second = start(world, 2);
  await until(() => first.links.includes("2 up") && second.links.includes("1 up"));
  second.peers.close();
  await world.ports[1]?.listener.close();
  await until(() => first.links.at(-1) === "2 down");
  first.peers.send(2, ping(1));
  expect(first.peers.dropped).toBe(1);
  const again = await openPort(world.ports[1]?.listener.address.port);
  closers.push(() => again.listener.close());
  const revived = start({ ...world, ports: [world.ports[0] as Port, again] }, 2, { started: 9000 });
  await until(() => first.links.at(-1) === "2 up" && revived.links.at(-1) === "1 up");
  first.peers.send(2, ping(2));
  await until(() => revived.received.length === 1);
});

test("a starting peer receives queued messages and is not reported down", async () => {
  const world = await portsFor(3);
  const first = start(world, 1);
  first.peers.send(2, ping(1));
  first.peers.send(2, page(2));
  await world.ports[2]?.listener.close();
  // Wait for at least one NOT_READY refusal.
  await new Promise((resolve) => setTimeout(resolve, 100));
  const second = start(world, 2);
  await until(() => second.received.length === 2);
  expect(first.links).not.toContain("2 down");
  // Nothing listens at the third address, so its messages are not queued.
  first.peers.send(3, ping(3));
  expect(first.links).toContain("3 down");
  expect(first.peers.dropped).toBe(1);
});

test("ring changes add and remove connections and skip invalid addresses", async () => {
  const world = await portsFor(3);
  const addresses = world.ports.map(({ address }) => address);
  const small = { ...world, ring: ringOf(addresses.slice(0, 2)) };
  const [first, second] = [start(small, 1), start(small, 2)];
  await until(() => first.links.includes("2 up"));
  const bad = ["not an address", "a<b:7400", "[fe80::1%eth0]:7400"];
  const ring = ringOf([...addresses, ...bad], { epoch: 2 });
  for (const { peers } of [first, second]) peers.setRing(ring);
  const third = start({ ...world, ring }, 3);
  await until(() => first.links.includes("3 up") && third.links.length === 2);
  first.peers.setRing({ ...leftBy(ring, 3), epoch: 3 });
  expect(first.links.at(-1)).toBe("3 down");
  first.peers.send(3, ping(1));
  first.peers.send(4, ping(1));
  first.peers.send(2, ping(2));
  await until(() => second.received.length === 1);
  expect(third.received).toEqual([]);
});

test("a node that missed its removal is refused as unknown", async () => {
  const world = await portsFor(2);
  const [first, second] = [start(world, 1), start(world, 2)];
  await until(() => first.links.includes("2 up") && second.links.includes("1 up"));
  // Only node 1 receives the new ring.
  first.peers.setRing({ ...leftBy(world.ring, 2), epoch: 2 });
  await until(() => second.doubts.includes(1));
  expect(second.links.at(-1)).toBe("1 down");
});

test("no message is sent to a peer that fails to authenticate", async () => {
  const world = await portsFor(2);
  const impostor = start(world, 2);
  const prove = () => ({ headers: {}, verifyResponse: () => false });
  const wary = start(world, 1, { gate: { ...openGate, prove } });
  const refused = () => world.logged.some(({ fields }) => fields["code"] === "PEER_AUTH_FAILED");
  await until(refused);
  wary.peers.send(2, { kind: "ring-ask" });
  expect(wary.peers.dropped).toBe(1);
  expect(impostor.received).toEqual([]);
  expect(wary.links).not.toContain("2 up");
});

test("revalidation closes only connections with an invalid credential", async () => {
  const world = await portsFor(2);
  const proofs = { hold: true };
  const first = start(world, 1, {
    gate: { ...openGate, isPeerCredentialValid: () => proofs.hold },
  });
  const second = start(world, 2);
  await until(() => second.links.includes("1 up"));
  first.peers.revalidate();
  // Delivery shows that the connection is still open.
  second.peers.send(1, ping(1));
  await until(() => first.received.length === 1);
  expect(second.links).toEqual(["1 up"]);
  proofs.hold = false;
  first.peers.revalidate();
  await until(() => second.links.includes("1 down"));
});

test("a peer with clock skew authenticates using the time in the refusal", async () => {
  const world = await portsFor(2);
  const secret = "a secret of the cluster";
  const gateAt = (ahead: number): PeerAuthenticator => {
    const secrets = parseSecrets(secret) as PeerSecrets;
    const judge = new ProofVerifier(Date.now() + ahead - 60_000);
    return {
      ...openGate,
      prove: (claims, more) => prove(claims, secrets, Date.now() + ahead + more),
      authenticatePeer: ({ headers }, claims) => {
        const now = Date.now() + ahead;
        const verdict = judge.verify(headers, { claims, secrets, now });
        if (verdict.kind === "proved") return { ...verdict, credential: verdict.secret };
        const refusal = { status: 403, code: "PEER_AUTH_FAILED", message: verdict.reason } as const;
        return { kind: "refused", ...refusal, clock: now };
      },
    };
  };
  const right = start(world, 1, { gate: gateAt(0) });
  const ahead = 3_600_000;
  const wrong = start(world, 2, { gate: gateAt(ahead), now: () => Date.now() + ahead });
  await until(() => right.links.includes("2 up") && wrong.links.includes("1 up"));
});

describe("the handshake refuses", () => {
  test.each([
    ["another cluster", { clusterId: clusterId.replace("0", "f") }, 403, "CLUSTER_MISMATCH"],
    ["a non-member", { node: 9 }, 403, "NODE_UNKNOWN"],
    ["a hello addressed to another node", { to: 7 }, 421, "NODE_UNKNOWN"],
    ["a peer with this node's ID", { node: 1 }, 409, "NODE_ID_IN_USE"],
    ["malformed headers", { started: Number.NaN }, 400, "FRAME_INVALID"],
  ])("%s", async (_name, hello, status, code) => {
    const world = await portsFor(2);
    start(world, 1);
    const address = world.ports[0]?.address ?? "";
    const refused = await knock(address, hello);
    expect([refused.status, JSON.parse(refused.body).code]).toEqual([status, code]);
    expect(world.logged.at(-1)?.event).toBe("peer.refused");
    expect((await knock(address)).status).toBe(101);
  });

  test("a node of another cluster, and reports its claim only if authenticated", async () => {
    const world = await portsFor(2);
    const address = world.ports[0]?.address ?? "";
    const theirs = { clusterId: clusterId.replace("0", "f") };
    const why = { status: 403, code: "PEER_AUTH_FAILED", message: "no" } as const;
    const authenticatePeer = () => ({ kind: "refused", ...why }) as const;
    const { claims: unheard } = start(world, 1, { gate: { ...openGate, authenticatePeer } });
    expect((await knock(address, theirs)).status).toBe(403);
    expect(unheard).toEqual([]);
    const { claims } = start(world, 1);
    expect((await knock(address, theirs)).status).toBe(403);
    expect(claims).toEqual([{ ...theirs, by: 2, address: undefined }]);
  });

  test("a node that has left", async () => {
    const world = await portsFor(2);
    start({ ...world, ring: leftBy(world.ring, 2) }, 1);
    expect((await knock(world.ports[0]?.address ?? "", { epoch: 9 })).status).toBe(403);
  });
});

test("a node ID is pinned to its first certificate name", async () => {
  const world = await portsFor(2);
  const shown: { name: string | undefined } = { name: "two" };
  const authenticatePeer = () =>
    ({ kind: "proved", headers: {}, credential: undefined, name: shown.name }) as const;
  start(world, 1, { gate: { ...openGate, authenticatePeer } });
  const address = world.ports[0]?.address ?? "";
  expect((await knock(address)).status).toBe(101);
  for (const name of ["three", undefined]) {
    shown.name = name;
    const refused = await knock(address);
    expect([refused.status, JSON.parse(refused.body).code]).toEqual([403, "PEER_AUTH_FAILED"]);
  }
  // Several nodes may share a certificate.
  shown.name = "two";
  expect((await knock(address)).status).toBe(101);
  expect((await knock(address, { node: 9, epoch: 2 })).status).toBe(101);
});

test("an unknown node with a newer epoch is accepted", async () => {
  const world = await portsFor(1);
  start(world, 1);
  expect((await knock(world.ports[0]?.address ?? "", { node: 9, epoch: 2 })).status).toBe(101);
});

test("a second process with a live node's ID is refused", async () => {
  const world = await portsFor(2);
  const [first, second] = [start(world, 1), start(world, 2)];
  await until(() => second.links.includes("1 up"));
  const address = world.ports[0]?.address ?? "";
  const copy = await knock(address, { started: 77 });
  expect([copy.status, JSON.parse(copy.body).code]).toEqual([409, "NODE_ID_IN_USE"]);
  second.peers.send(1, ping(3));
  await until(() => first.received.length === 1);
});

test("a restarted node replaces the connections of its frozen predecessor", async () => {
  const world = await portsFor(2);
  start(world, 1);
  const address = world.ports[0]?.address ?? "";
  const { socket } = await knock(address, { started: 5 });
  socket.pause();
  expect((await knock(address, { started: 77 })).status).toBe(409);
  const deadline = performance.now() + 10_000;
  let status = 409;
  while (status === 409 && performance.now() < deadline) {
    status = (await knock(address, { started: 77 })).status;
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  expect(status).toBe(101);
});

test("a peer with clock skew is accepted and the skew is logged", async () => {
  const world = await portsFor(2);
  const first = start(world, 1);
  start(world, 2, { now: () => Date.now() + 300_000 });
  await until(() => first.links.includes("2 up"));
  const skews = world.logged.filter(({ event }) => event === "peer.clock-skew");
  expect(Math.abs(Number(skews[0]?.fields["skewMs"]))).toBeGreaterThan(290_000);
});

describe("a peer's protocol violation closes only that connection", () => {
  const framed = (message: Message): Uint8Array => {
    const frame = new FrameWriter(1, () => ({ clusterTag: 0x01234567, epoch: 1 }));
    frame.add(message);
    return frame.take()[0] as Uint8Array;
  };
  const unmarked = new FrameWriter();
  unmarked.add(ping(1));
  test.each([
    ["a malformed frame", Uint8Array.of(9, 9, 9)],
    ["nothing", new Uint8Array(0)],
    ["a truncated frame", framed(ping(1)).subarray(0, -1)],
    ["a client message", framed({ kind: "go-away" })],
    ["a frame of another cluster", unmarked.take()[0] as Uint8Array],
  ])("%s", async (_name, bytes) => {
    const world = await portsFor(2);
    const first = start(world, 1);
    const address = world.ports[0]?.address ?? "";
    const { socket } = await knock(address);
    const code = new Promise<number>((resolve) => socket.once("close", resolve));
    socket.send(bytes);
    // A valid frame after the invalid one must be ignored.
    socket.send(framed(ping(1)));
    expect(await code).toBe(1002);
    expect(first.received).toEqual([]);
    const healthy = await knock(address);
    healthy.socket.send(framed(ping(5)));
    await until(() => first.received.length === 1);
  });
});

test("a blocked data lane uses bounded memory and does not block pings", async () => {
  const world = await portsFor(2);
  const first = start(world, 1);
  const sockets: { readonly lane: string; pause(): void }[] = [];
  const second = start(world, 2);
  const port = world.ports[1] as Port;
  const { admit } = port;
  port.admit = (incoming) => {
    const admission = admit(incoming);
    if (admission.kind === "refused") return admission;
    return {
      ...admission,
      attach: (socket) => {
        const lane = String(incoming.headers["everwrite-lane"]);
        sockets.push({ lane, pause: () => socket.pause() });
        return admission.attach(socket);
      },
    };
  };
  await until(() => first.links.includes("2 up") && sockets.length === 3);
  for (const socket of sockets) if (socket.lane === "data") socket.pause();
  const value = new Uint8Array(1 << 20);
  const key = { bucket: "", bytes: Uint8Array.of(1), high: 0, low: 0 };
  const command = {
    kind: "put" as const,
    key,
    context: undefined,
    value,
    ttlMs: 0,
    w: 1,
    strict: false,
    operation: { at: 1, nonce: 1, retried: false },
    deadlineMs: 100,
    trace: false,
  };
  for (let request = 0; request < 128; request++)
    first.peers.send(2, { kind: "forward", request, started: 1, receiver: 1, command });
  // The lane buffers 32 MiB, and the OS socket buffers take some more.
  expect(first.peers.dropped).toBeGreaterThan(80);
  expect(first.peers.dropped).toBeLessThan(100);
  first.peers.send(2, ping(1));
  await until(() => second.received.some(({ message }) => message.kind === "ping"));
});
