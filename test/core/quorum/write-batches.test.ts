/** Tests how a node sends, stores and acknowledges batches of replica writes. */
import { describe, expect, test } from "vitest";
import { keyOf, partitionOf } from "../../../src/core/base/key.ts";
import { seededRandom } from "../../../src/core/base/random.ts";
import type { Effect, StoreOutcome } from "../../../src/core/events.ts";
import type { Message, MessageOf } from "../../../src/core/messages.ts";
import { Node } from "../../../src/core/node.ts";
import { remoteWrite } from "../../store/store-fixture.ts";
import { replicaWrite } from "../harness/replica-write.ts";
import { membersOf, ringWith } from "../harness/rings.ts";

type Write = MessageOf<"write">;

const keys = Array.from({ length: 20 }, (_, i) => keyOf("", Uint8Array.of(i)));
const ownedKey = keys.find((key) => partitionOf(key, 2) === 0)!;
const foreignKey = keys.find((key) => partitionOf(key, 2) === 1)!;
const diskFull = { kind: "failed", code: "DISK_FULL", message: "no space", applied: "no" } as const;

/** Starts node 1, which owns partition 0 but not partition 1. */
function startNode(protocol = 2): Node {
  const owners = [
    [1, 2],
    [2, 3],
  ];
  const ring = ringWith(membersOf(3), owners, { epoch: 5, n: 2, protocol });
  const node = new Node({ self: 1, started: 1, ring, random: seededRandom(1), r: 2, w: 2 });
  node.start(1);
  return node;
}

function writeOf(request: number, overrides: Partial<Write> = {}): Write {
  return replicaWrite({ request, key: ownedKey, ...overrides });
}

function messagesIn(effects: readonly Effect[]): Message[] {
  return effects.flatMap((effect) => (effect.kind === "send" ? [effect.message] : []));
}

describe("a coordinator", () => {
  function sendInOneTurn(writes: readonly Write[], { protocol = 2, peers = [2] } = {}): Message[] {
    const node = startNode(protocol);
    for (const write of writes) for (const peer of peers) node.send(peer, write);
    return messagesIn(node.step({ kind: "flush", now: 2 }));
  }

  test("sends one message per peer and turn", () => {
    const writes = [writeOf(1), writeOf(2)];
    const batch = { kind: "write-batch", writes };
    expect(sendInOneTurn(writes, { peers: [2, 3] })).toEqual([batch, batch]);
  });

  test("sends single writes while the cluster uses protocol 1", () => {
    const writes = [writeOf(1), writeOf(2)];
    expect(sendInOneTurn(writes, { protocol: 1 })).toEqual(writes);
  });

  test("sends read repairs, relay requests and large values alone", () => {
    const large = writeOf(4, { versions: remoteWrite("x".repeat(140_000)) });
    const writes = [
      writeOf(1, { repair: true }),
      writeOf(2, { relay: [3] }),
      writeOf(3),
      large,
      writeOf(5),
    ];
    expect(sendInOneTurn(writes)).toEqual(writes);
  });

  test("starts a new batch after 256 writes", () => {
    const writes = Array.from({ length: 300 }, (_, i) => writeOf(i));
    expect(sendInOneTurn(writes)).toEqual([
      { kind: "write-batch", writes: writes.slice(0, 256) },
      { kind: "write-batch", writes: writes.slice(256) },
    ]);
  });
});

describe("a replica", () => {
  /** Returns the messages sent on receipt, and then those sent after each store outcome. */
  function repliesTo(writes: readonly Write[], outcomes: readonly StoreOutcome[]): Message[][] {
    const node = startNode();
    const message = { kind: "write-batch", writes } as const;
    const effects = node.step({ kind: "message", now: 2, from: 2, message });
    const tickets = effects.flatMap((effect) => (effect.kind === "store" ? [effect.ticket] : []));
    expect(tickets).toHaveLength(outcomes.length);
    const later = outcomes.map((outcome, i) =>
      node.step({ kind: "stored", now: 3, ticket: tickets[i]!, outcome }),
    );
    return [effects, ...later].map(messagesIn);
  }

  test("reports failed writes individually and acknowledges the others together", () => {
    const writes = [writeOf(1, { key: foreignKey }), ...[2, 3, 4, 5].map((id) => writeOf(id))];
    const rejected = [
      { index: 1, reason: diskFull },
      { index: 2, reason: { kind: "stale-round" } },
    ] as const;
    expect(repliesTo(writes, [{ kind: "replicated", rejected }])).toMatchObject([
      [{ request: 1, outcome: "not-owner" }],
      [
        { request: 3, outcome: "refused", failure: "DISK_FULL" },
        { request: 4, outcome: "stale-round" },
        { kind: "write-batch-reply", stored: [2, 5] },
      ],
    ]);
  });

  test("acknowledges a batch only when both its hints and its data are durable", () => {
    const writes = [writeOf(1, { key: foreignKey, hintFor: [3] }), writeOf(2)];
    const replies = repliesTo(writes, [{ kind: "durable" }, { kind: "replicated", rejected: [] }]);
    expect(replies).toEqual([[], [], [{ kind: "write-batch-reply", stored: [1, 2] }]]);
  });

  test("refuses each write once if the store fails", () => {
    const replies = repliesTo([writeOf(1, { hintFor: [3] }), writeOf(2)], [diskFull, diskFull]);
    expect(replies.flat()).toMatchObject(
      [1, 2].map((request) => ({ request, outcome: "refused" })),
    );
  });
});
