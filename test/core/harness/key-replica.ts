/** One replica of one ordinary key, which applies updates as an owner and its store do. */

import { KeyEditor } from "../../../src/core/owner/key-editor.ts";
import { viewOf } from "../../../src/core/requests/visible.ts";
import { readNumber } from "../../../src/model/updates/counter.ts";
import { baseOfOverwrite } from "../../../src/model/updates/counter-base.ts";
import { CounterWriters } from "../../../src/model/updates/counter-writers.ts";
import { applyEdit } from "../../../src/model/versions/edit.ts";
import { emptyWatermark } from "../../../src/model/versions/gc-watermark.ts";
import { withMissedTtlRecord } from "../../../src/model/versions/missed-ttl-record.ts";
import { ttlRecordReadFrom } from "../../../src/model/versions/ttl-records.ts";
import { applyWrite, contextOf, merge, noVersions } from "../../../src/model/versions/versions.ts";
import { WireReader } from "../../../src/protocol/codec/reader.ts";
import { readVersions, writeVersions } from "../../../src/protocol/codec/versions.ts";
import { WireWriter } from "../../../src/protocol/codec/writer.ts";
import { decodeRecord, encodeRecord } from "../../../src/store/encoding/record.ts";
import { dotOf } from "./versions.ts";

const actorTable = {
  indexOf: (actor) => Number.parseInt(actor, 16),
  actorAt: (index) => dotOf(index, 1).actor,
};
const noExpiry = { ttlMs: undefined, expiresAt: undefined, initialTtlMs: undefined };
const epoch = 1_800_000_000_000;

/**
 * Returns replicas that share a clock . `clock.now` is relative, and each write
 * advances it by 1 ms.
 */
export function replicasOf(count) {
  const clock = { now: 0, nonce: 0 };
  const replicas = Array.from({ length: count }, (_, i) => new KeyReplica(i + 1, clock));
  return { clock, replicas, epoch };
}

class KeyReplica {
  versions = noVersions;
  /** Whether the record keeps the times of its version vector, as a tombstone in a store does. */
  keepTimes = false;
  #counter = 0;

  constructor(id, clock) {
    this.id = id;
    this.clock = clock;
    this.writers = new CounterWriters(id, epoch);
  }

  get record() {
    return encodeRecord(this.versions, actorTable, { keepTimes: this.keepTimes }).slice();
  }

  get view() {
    return viewOf(this.versions.siblings, { now: epoch + this.clock.now, resolver: "siblings" });
  }

  get texts() {
    return this.view.values.map(({ value }) => Buffer.from(value).toString());
  }

  get object() {
    const [text, ...others] = this.texts;
    if (others.length > 0) throw new Error(`the key has siblings: ${this.texts}`);
    return text && JSON.parse(text);
  }

  /** The total, the code of the failure, or undefined if the key is absent. */
  get number() {
    const { values, number } = this.view;
    if (values.length === 0) return undefined;
    const total = readNumber(
      values.map(({ value }) => value),
      number,
    );
    return total.code ?? total;
  }

  newOperation() {
    return { at: epoch + this.clock.now, nonce: ++this.clock.nonce, retried: false };
  }

  patch(fields, options = {}, operation = this.newOperation()) {
    const text = Buffer.from(typeof fields === "string" ? fields : JSON.stringify(fields));
    return this.#edit({ kind: "patch", fields: text, ...noExpiry, ...options }, operation, [
      operation,
    ]);
  }

  increment(by, options = {}) {
    return this.#edit({ kind: "increment", by, ...noExpiry, ...options }, this.newOperation(), []);
  }

  expire(ttlMs) {
    return this.#edit({ kind: "expire", ttlMs }, this.newOperation(), []);
  }

  degradedModify(number) {
    const update = { kind: "set", value: Buffer.from(`${number}`), ...noExpiry };
    return this.#edit(update, this.newOperation(), []);
  }

  /** Replaces all that the replica has. Undefined deletes it. */
  write(text, role = undefined, ttlMs = 0) {
    const time = epoch + ++this.clock.now;
    const value = text === undefined ? undefined : Buffer.from(text);
    const counterBase = baseOfOverwrite(value, this.view.counted, time);
    const expiresAt = ttlMs && time + ttlMs;
    const change = { operation: this.newOperation(), time, expiresAt, value, counterBase, role };
    const context = contextOf(this.versions);
    this.#store(applyWrite(this.versions, context, this.#nextDot(), change).versions);
  }

  /** Reads the key as an `update` without a TTL does. The returned function writes its result at a replica. */
  startUpdate(text) {
    const context = contextOf(this.versions);
    const times = this.view.values.map(({ expiresAt }) => expiresAt);
    const expiresAt = times.includes(0) ? 0 : Math.max(0, ...times);
    const ttlRecord = ttlRecordReadFrom(this.versions.siblings, this.view.visible);
    return (coordinator = this) => {
      const time = epoch + ++this.clock.now;
      const value = Buffer.from(text);
      const operation = this.newOperation();
      const change = { operation, time, expiresAt, value, expirySource: "read" };
      if (ttlRecord?.expiresAt === expiresAt) change.ttlRecord = ttlRecord;
      const nextDot = () => coordinator.#nextDot();
      const { versions } = coordinator;
      const current = withMissedTtlRecord(versions, context, change, emptyWatermark, nextDot);
      coordinator.#store(applyWrite(current, context, nextDot(), change).versions);
    };
  }

  update(text) {
    this.startUpdate(text)();
  }

  /** Replaces the replica's state by an encoded record. */
  load(record) {
    this.versions = decodeRecord(record, actorTable).versions;
  }

  receive(other) {
    const writer = new WireWriter();
    writeVersions(writer, other.versions);
    this.#store(
      merge(this.versions, readVersions(new WireReader(writer.bytes.slice(0, writer.at)))),
    );
  }

  #edit(update, operation, remembered) {
    const time = epoch + ++this.clock.now;
    const add = (values, by, replaced) => this.writers.add("key", true, values, by, replaced);
    const editor = new KeyEditor(this.versions, {
      now: time,
      bucketTtlMs: 0,
      endedKeptMax: 2,
      storesTtlRecords: true,
      add,
    });
    const outcome = editor.apply(update, operation, true);
    if (!editor.hasChanged) return outcome;
    const { kept, edit } = editor.result(remembered);
    const current = merge(this.versions, kept);
    this.#store(
      applyEdit(current, kept, edit, { operation, time }, () => this.#nextDot()).versions,
    );
    return outcome;
  }

  #store(versions) {
    this.versions = versions;
    this.versions = decodeRecord(this.record, actorTable).versions;
  }

  #nextDot() {
    return dotOf(this.id, ++this.#counter);
  }
}

/** Gives every replica all writes. */
export function synchronize(replicas) {
  for (const other of replicas) replicas[0].receive(other);
  for (const other of replicas) other.receive(replicas[0]);
}
