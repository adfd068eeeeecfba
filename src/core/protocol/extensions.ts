/**
 * Extension fields. Any message may end with fields of the form
 * (varint tag, length-prefixed bytes), in ascending tag order. A receiver skips an unknown odd tag.
 * An even tag changes the meaning of the message, so a receiver that does not know it must not
 * act on the message.
 */

import type { Message } from "../messages.ts";
import { commandOf, extensionFields, type Field, resultOf } from "./extension-fields.ts";
import type { MessageKind } from "./kinds.ts";
import { UnsupportedError, type WireReader } from "./reader.ts";
import { WireWriter } from "./writer.ts";

const sortedFields = extensionFields.toSorted((a, b) => a.tag - b.tag);
/** Saves each request and result a test of the fields of all other commands. */
const fieldsByKinds = new Map<MessageKind, Map<string, readonly Field[]>>();

const scratchBytesMax = 64 << 10;
/** Holds a field until its length is known. Reusing it saves an allocation in most messages. */
let scratch = new WireWriter();

export function writeExtensions(writer: WireWriter, message: Message): void {
  for (const field of fieldsOf(message)) {
    const content = scratch;
    content.at = 0;
    if (!field.write(content, message)) continue;
    if (content.at > scratchBytesMax) scratch = new WireWriter();
    writer.varint(field.tag);
    writer.varint(content.at);
    writer.raw(content.bytes, content.at);
  }
}

/**
 * Reads the extension fields at the end of a message, and sets the known ones on `message`. The
 * fields of an entry in a batch end at tag 0.
 */
export function readExtensions(
  reader: WireReader,
  message: Message,
  until: "end" | "zero-tag" = "end",
): void {
  for (let previous = 0; until === "zero-tag" || reader.at < reader.end;) {
    const tag = reader.varint();
    if (tag === 0 && until === "zero-tag") return;
    if (tag <= previous) reader.fail(`extension field ${tag} is out of order`);
    previous = tag;
    const length = reader.length();
    const end = reader.offset + length;
    if (!readField(reader, tag, message)) {
      if (tag % 2 === 0) throw new UnsupportedError(reader.offset, `unknown required field ${tag}`);
      reader.at += length;
    }
    if (reader.offset !== end) reader.fail(`extension field ${tag} has the wrong length`);
  }
}

/** Returns false if the tag is unknown for this message. */
function readField(reader: WireReader, tag: number, message: Message): boolean {
  for (const field of fieldsOf(message))
    if (field.tag === tag && field.read(reader, message)) return true;
  return false;
}

/** Returns the fields that the message can have, in tag order. */
function fieldsOf(message: Message): readonly Field[] {
  const { kind } = message;
  const bodyKind = (commandOf(message) ?? resultOf(message))?.kind ?? "";
  const known = fieldsByKinds.get(kind)?.get(bodyKind);
  if (known !== undefined) return known;
  const fields = sortedFields.filter(
    ({ kinds, bodyKinds }) => kinds.includes(kind) && (bodyKinds?.includes(bodyKind) ?? true),
  );
  fieldsByKinds.set(kind, new Map(fieldsByKinds.get(kind)).set(bodyKind, fields));
  return fields;
}
