/** Encodes and decodes Redis updates and their replies. */
import { toBinary, toBytes } from "../base/binary.ts";
import type { RedisUpdate, Transaction, TransactionReplies } from "../updates/redis-update.ts";
import type { WireReader } from "./reader.ts";
import type { WireWriter } from "./writer.ts";

const resp3Flag = 1;
const readOnlyFlag = 2;
/** A command can have more arguments than other lists have elements. */
const stringsMax = 1 << 20;

export function writeRedisUpdate(writer: WireWriter, update: RedisUpdate): void {
  writer.u8((update.resp === 3 ? resp3Flag : 0) | (update.isReadOnly ? readOnlyFlag : 0));
  writeStrings(writer, update.prefixes);
  writer.count(update.transactions.length);
  for (const { revision, commands } of update.transactions) {
    writer.u8(Number(revision !== undefined));
    if (revision !== undefined) writer.text(revision);
    writer.count(commands.length);
    for (const argv of commands) writeStrings(writer, argv);
  }
}

export function readRedisUpdate(reader: WireReader): RedisUpdate {
  const flags = reader.u8Below(2 * readOnlyFlag, "Redis update flags");
  return {
    kind: "redis",
    resp: (flags & resp3Flag) === 0 ? 2 : 3,
    isReadOnly: (flags & readOnlyFlag) !== 0,
    prefixes: readStrings(reader),
    transactions: reader.list(readTransaction, 2),
  };
}

export function writeRedisReplies(writer: WireWriter, all: readonly TransactionReplies[]): void {
  writer.count(all.length);
  for (const replies of all) {
    writer.u8(Number(replies !== undefined));
    if (replies !== undefined) writeStrings(writer, replies);
  }
}

export function readRedisReplies(reader: WireReader): TransactionReplies[] {
  return reader.list(() => (reader.u8Below(2, "reply flag") ? readStrings(reader) : undefined), 1);
}

function readTransaction(reader: WireReader): Transaction {
  const revision = reader.u8Below(2, "revision flag") === 1 ? reader.text() : undefined;
  return { revision, commands: reader.list(readStrings, 2) };
}

/** Writes the lengths and then one block, which saves a conversion for each string. */
function writeStrings(writer: WireWriter, strings: readonly string[]): void {
  writer.varint(strings.length);
  for (const { length } of strings) writer.varint(length);
  writer.block(toBytes(strings.join("")));
}

function readStrings(reader: WireReader): string[] {
  const lengths = reader.varints(stringsMax);
  const joined = toBinary(reader.block());
  let at = 0;
  const strings = lengths.map((length) => {
    at += length;
    return joined.slice(at - length, at);
  });
  if (at !== joined.length) reader.fail("the lengths of the strings do not match their bytes");
  return strings;
}
