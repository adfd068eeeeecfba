/** Encodes and decodes the MAC keys that sign causal contexts. Clients never receive them. */
import type { ContextKeysMessage } from "../messages.ts";
import type { WireReader } from "./reader.ts";
import type { WireWriter } from "./writer.ts";

const macKeyBytes = 16;
const keysMax = 8;

export function writeContextKeys(writer: WireWriter, { keys }: ContextKeysMessage): void {
  writer.count(keys.length);
  for (const { number, bytes } of keys) {
    writer.varint(number);
    writer.block(bytes);
  }
}

export function readContextKeys(reader: WireReader): ContextKeysMessage {
  const keys: { number: number; bytes: Uint8Array }[] = [];
  for (let left = reader.count(2 + macKeyBytes, keysMax); left > 0; left--) {
    const number = reader.varint();
    const bytes = reader.block();
    if (bytes.length !== macKeyBytes)
      reader.fail(`MAC key is ${bytes.length} bytes, expected ${macKeyBytes}`);
    keys.push({ number, bytes });
  }
  return { kind: "context-keys", keys };
}
