import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test } from "vitest";
import { InboundQueue } from "../../../src/server/connections/inbound-queue.ts";
import { OutboxFlusher } from "../../../src/transport/outbox.ts";

/** Each message takes 10 ms. `turn` returns the events up to the end of the next turn. */
function setUp() {
  const events = [];
  let now = 0;
  const deliver = (message) => {
    now += 10;
    events.push(message);
  };
  const queue = new InboundQueue(new OutboxFlusher(), deliver, () => now);
  const socket = (name) => {
    const source = {
      ping: () => events.push(`ping ${name}`),
      pause: () => events.push(`pause ${name}`),
      resume: () => events.push(`resume ${name}`),
    };
    return (...messages) => {
      for (const message of messages) queue.add(source, message, 1);
    };
  };
  return { queue, socket, turn: () => nextTurn().then(() => events.splice(0)) };
}

test("a backlog is spread over turns, and precedes the messages of a replacement socket", async () => {
  const { socket, turn } = setUp();
  socket("old")(1, 2, 3, 4, 5, 6, 7);
  expect(await turn()).toEqual([1, 2, 3, "pause old"]);
  socket("new")(8);
  expect(await turn()).toEqual(["pause new", 4, 5, 6, "ping old", "ping new"]);
  expect(await turn()).toEqual([7, 8, "resume old", "resume new"]);
});

test("each turn has its own time limit", async () => {
  const { socket, turn } = setUp();
  const receive = socket("only");
  for (let i = 0; i < 3; i++) {
    receive(1, 2, 3);
    expect(await turn()).toEqual([1, 2, 3]);
  }
});

test("a cleared backlog is never delivered", async () => {
  const { queue, socket, turn } = setUp();
  socket("old")(1, 2, 3, 4);
  await turn();
  queue.clear();
  expect(await turn()).toEqual(["resume old"]);
});
