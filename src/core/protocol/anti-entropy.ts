/** Encodes and decodes anti-entropy messages. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Hash } from "../base/ids.ts";
import type { MessageOf, TreeMessage } from "../messages.ts";
import { readHash, writeHash } from "./key.ts";
import { kinds } from "./kinds.ts";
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
      writeNumbers(writer, message.parents);
      writeHashes(writer, message.hashes);
      break;
    case "tree-leaves":
      writeNumbers(writer, message.leaves);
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

export function readTreeMessage(reader: WireReader, code: number): TreeMessage {
  const header = { exchange: reader.varint(), partition: reader.varint() };
  switch (code) {
    case kinds["tree-open"]:
      return { kind: "tree-open", ...header, round: reader.varint(), root: readHash(reader) };
    case kinds["tree-nodes"]: {
      const level = reader.varint();
      const parents = readNumbers(reader);
      return { kind: "tree-nodes", ...header, level, parents, hashes: reader.list(readHash, 8) };
    }
    case kinds["tree-leaves"]: {
      const leaves = readNumbers(reader);
      const readDigest = () => ({ token: readHash(reader), digest: readHash(reader) });
      return { kind: "tree-leaves", ...header, leaves, digests: reader.list(readDigest, 16) };
    }
    case kinds["tree-pull"]:
      return { kind: "tree-pull", ...header, tokens: reader.list(readHash, 8) };
    case kinds["tree-push"]: {
      const round = reader.varint();
      return { kind: "tree-push", ...header, entries: readEntries(reader), round };
    }
    case kinds["tree-close"]: {
      const outcome = outcomes[reader.u8Below(4, "exchange outcome")]!;
      return { kind: "tree-close", ...header, outcome };
    }
    default:
      return reader.fail(`unknown message kind ${code}`);
  }
}

export function writeNumbers(writer: WireWriter, numbers: readonly number[]): void {
  writer.count(numbers.length);
  for (const number of numbers) writer.varint(number);
}

export function readNumbers(reader: WireReader): readonly number[] {
  return reader.list(() => reader.varint(), 1);
}

function writeHashes(writer: WireWriter, hashes: readonly Hash[]): void {
  writer.count(hashes.length);
  for (const hash of hashes) writeHash(writer, hash);
}
