/**
 * Tests the extension fields of protocol version 2, and how messages with those fields are encoded
 * for version 1 connections.
 */
import { readFileSync } from "node:fs";
import fc from "fast-check";
import { expect, test } from "vitest";
import { withCommonProtocol } from "../../../src/core/admin/protocol-upgrade.ts";
import { keyOf } from "../../../src/core/base/key.ts";
import { releaseVersion } from "../../../src/core/base/protocol-version.ts";
import { decodeFrame, FrameWriter } from "../../../src/core/protocol/codec.ts";
import { versionRequiredBy } from "../../../src/core/protocol/extensions.ts";
import { decodeRing, encodeRing } from "../../../src/core/protocol/ring.ts";
import { emptyContext } from "../../../src/core/versions/versions.ts";
import { ringOf } from "../../server/network-fixture.ts";
import { anyMessageOf, everyKind } from "../any-message.ts";

/** A ring of protocol 1 has no `protocol` field. */
const { protocol: _, ...oldRing } = ringOf(["127.0.0.1:1", "127.0.0.1:2"]);
const ring = { ...oldRing, protocol: 2 };
const ballot = { round: 1, node: 1 };
const ping = { kind: "ping", sequence: 9 };
const put = {
  kind: "put",
  key: keyOf("", Uint8Array.of(1)),
  value: Uint8Array.of(2),
  operation: { at: 1, nonce: 1, retried: false },
  strict: false,
  trace: false,
  deadlineMs: 100,
};
const found = {
  kind: "found",
  values: [Uint8Array.of(1)],
  written: [{ time: 1, actor: "0123456789abcdef" }],
  context: emptyContext,
  fastest: 1,
  degraded: false,
};
const olderSiblings = [{ value: Uint8Array.of(3), expiresAt: 7 }];
const needVersion2 = [
  { kind: "ring", state: ring },
  { kind: "accept", epoch: 2, ballot, state: ring },
  { kind: "promise", epoch: 2, ballot, accepted: { ballot, state: ring } },
  { kind: "request", request: 1, command: { ...put, expiresAt: 5 } },
  { kind: "forward", request: 1, started: 1, receiver: 1, command: { ...put, olderSiblings } },
];

function encode(version, message) {
  const writer = new FrameWriter(version);
  writer.add(message);
  return writer.take()[0];
}

const bodyOf = (message) => [...encode(2, message).subarray(14)];

function frameOf(...bodies) {
  const messages = bodies.flatMap((body) => [body.length, 0, 0, 0, ...body]);
  return Uint8Array.of(2, ...new Array(9).fill(0), ...messages);
}

test("the release version is that of package.json", () => {
  const manifest = readFileSync(new URL("../../../package.json", import.meta.url), "utf8");
  expect(releaseVersion).toBe(JSON.parse(manifest).version);
});

test("the example Dockerfile installs this release", () => {
  const dockerfile = readFileSync(
    new URL("../../../examples/deploy/Dockerfile", import.meta.url),
    "utf8",
  );
  expect(dockerfile).toContain(`ARG TARBALL=everwrite-${releaseVersion}.tgz`);
});

test("every message round-trips with extension fields", () => {
  const roundTrips = (message) => {
    const version = Math.max(2, versionRequiredBy(message));
    expect(decodeFrame(encode(version, message), version).messages).toEqual([message]);
  };
  fc.assert(fc.property(fc.oneof(...everyKind.map(anyMessageOf)), roundTrips), { numRuns: 300 });
  for (const message of needVersion2) roundTrips(message);
  expect(decodeRing(encodeRing(ring))).toEqual(ring);
});

test("a request batch needs version 3, and holds only single-key commands", () => {
  const batchOf = (command) => ({
    kind: "request-batch",
    requests: [{ kind: "request", request: 1, command, signedContext: undefined }],
  });
  expect(new FrameWriter(2).add(batchOf(put))).toBe(false);
  const admin = { kind: "admin", name: "status", arguments: "{}", deadlineMs: 100 };
  expect(decodeFrame(encode(3, batchOf(admin)), 3)).toMatchObject({
    kind: "invalid",
    why: "a batch may not contain a command of kind admin",
  });
});

test("a message that would change its meaning is not sent in version 1", () => {
  for (const message of needVersion2) expect(new FrameWriter(1).add(message)).toBe(false);
});

test.each([
  [{ kind: "ring-news", state: ring, down: [] }, { state: oldRing }],
  [{ kind: "result", request: 1, result: { ...found, expiries: [8] } }, { result: found }],
])("a message sent to both versions is encoded for each (%#)", (message, inVersion1) => {
  const writers = [2, 1, 2].map((version) => new FrameWriter(version));
  for (const writer of writers) writer.add(message);
  const received = writers.map((one) => decodeFrame(one.take()[0], one.version).messages[0]);
  expect(received).toEqual([message, { ...message, ...inVersion1 }, message]);
});

test("unknown message kinds and optional fields are skipped", () => {
  const frame = frameOf([0xf0, 1, 2], [0x0f], [...bodyOf(ping), 99, 2, 7, 7]);
  expect(decodeFrame(frame, 2).messages).toEqual([ping]);
  expect(decodeFrame(frame, 1).kind).toBe("invalid");
});

test("a request with an unknown command or required field is rejected, not executed", () => {
  const request = bodyOf({ kind: "request", request: 4, command: put });
  const frame = frameOf([0x60, 3, 0, 77], [...request, 98, 0], [0x05, 5, 0, 0, 77], bodyOf(ping));
  const result = { code: "PROTOCOL_UNSUPPORTED", applied: "no" };
  expect(decodeFrame(frame, 2)).toMatchObject({
    messages: [ping],
    rejections: [
      { kind: "result", request: 3, result },
      { kind: "result", request: 4, result },
      { kind: "forward-reply", request: 5, result },
    ],
  });
});

test("malformed extension fields invalidate the frame", () => {
  const request = bodyOf({ kind: "request", request: 4, command: put });
  for (const fields of [[99], [99, 5, 1], [99, 0, 97, 0], [4, 2, 1, 1], [4, 0, 1], [6, 1, 9]]) {
    expect(decodeFrame(frameOf([...request, ...fields]), 2).kind).toBe("invalid");
  }
});

test("the cluster protocol is the newest that every member reports", () => {
  const after = (...reports) =>
    withCommonProtocol(oldRing, new Map(reports.map((report, i) => [i + 1, report])));
  expect(after({ protocol: 2 })).toBe(oldRing);
  expect(after({ protocol: 2 }, {})).toBe(oldRing);
  expect(after({ protocol: 2 }, { protocol: 3 })).toEqual({ ...ring, epoch: ring.epoch + 1 });
  expect(after({ protocol: 3 }, { protocol: 3 })).toMatchObject({ protocol: 3 });
});
