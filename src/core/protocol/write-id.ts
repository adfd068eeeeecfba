/** Encodes and decodes the IDs of consistent writes. */
import type { LaneSequence, NewReceipt, WriteId } from "../updates/write-id.ts";
import { block, type Codec, list, struct, varint } from "./layout.ts";

export const writeId: Codec<WriteId> = {
  write(writer, { sender, lane, sequence, timeoutMs }) {
    writer.varint(sender);
    writer.varint(lane);
    writer.varint(sequence);
    writer.varint(timeoutMs);
  },
  read: (reader) => ({
    sender: reader.varint(),
    lane: reader.varint(),
    sequence: reader.varint(),
    timeoutMs: reader.varint(),
  }),
};

export const laneSequences = list(
  struct<LaneSequence>({ sender: varint, lane: varint, sequence: varint }),
  3,
);

export const newReceipts = list(struct<NewReceipt>({ id: writeId, outcome: block }), 6);
