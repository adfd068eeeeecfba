/** Encodes and decodes anti-entropy messages. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Hash } from "../base/ids.ts";
import type { MessageOf, TreeMessage } from "../messages.ts";
import { readHash, writeHash } from "./key.ts";
import type { WireReader } from "./reader.ts";
import { readEntries, writeEntries } from "./versions.ts";
import type { WireWriter } from "./writer.ts";

const outcomes: readonly MessageOf<"tree-close">["outcome"][] = [
  "equal",
  "repaired",
  "busy",
  "refused",
];

export function writeTreeMessage(writer: WireWriter, message: TreeMessage): void {
  writer.varint(message.exchange);
  writer.varint(message.partition);
  switch (message.kind) {
    case "tree-open":
      writer.varint(message.round);
      writeHash(writer, message.root);
      break;
    case "tree-nodes":
      writer.varint(message.level);
      writer.varints(message.parents);
      writeHashes(writer, message.hashes);
      break;
    case "tree-leaves":
      writer.varints(message.leaves);
      writer.count(message.digests.length);
      for (const { token, digest } of message.digests) {
        writeHash(writer, token);
        writeHash(writer, digest);
      }
      break;
    case "tree-pull":
      writeHashes(writer, message.tokens);
      break;
    case "tree-push":
      writer.varint(message.round);
      writeEntries(writer, message.entries);
      break;
    case "tree-close":
      writer.u8(outcomes.indexOf(message.outcome));
      break;
    default:
      unreachable(message);
  }
}

export function readTreeMessage(reader: WireReader, kind: TreeMessage["kind"]): TreeMessage {
  const header = { exchange: reader.varint(), partition: reader.varint() };
  switch (kind) {
    case "tree-open":
      return { kind, ...header, round: reader.varint(), root: readHash(reader) };
    case "tree-nodes": {
      const level = reader.varint();
      const parents = reader.varints();
      return { kind, ...header, level, parents, hashes: reader.list(readHash, 8) };
    }
    case "tree-leaves": {
      const leaves = reader.varints();
      const readDigest = () => ({ token: readHash(reader), digest: readHash(reader) });
      return { kind, ...header, leaves, digests: reader.list(readDigest, 16) };
    }
    case "tree-pull":
      return { kind, ...header, tokens: reader.list(readHash, 8) };
    case "tree-push": {
      const round = reader.varint();
      return { kind, ...header, entries: readEntries(reader), round };
    }
    case "tree-close":
      return { kind, ...header, outcome: outcomes[reader.u8Below(4, "exchange outcome")]! };
  }
}

function writeHashes(writer: WireWriter, hashes: readonly Hash[]): void {
  writer.count(hashes.length);
  for (const hash of hashes) writeHash(writer, hash);
}
