/**
 * Bounds the memory of responses that carry several values. A request of a few bytes can ask for many
 * MiB, and the node holds them until its client has read them.
 */
import type { ServerResponse } from "node:http";
import { valueBytesMax } from "../../core/base/limits.ts";
import { ClusterError } from "../../errors.ts";
import { scaleToMemory } from "../resource-limits.ts";
import { contentHeaders } from "./responses.ts";
import type { HttpResponse, ResponseShare } from "./route.ts";
import { stringifyItem } from "./values.ts";

const heldBytesMax = scaleToMemory(256 << 20);
/** JSON text moves from the heap to a buffer in pieces of this many characters. */
const pieceLength = 256 << 10;

export class ResponseMemory {
  #heldBytes = 0;

  /** The share ends when the response is sent, or its connection closes. */
  shareOf(response: ServerResponse): ResponseShare {
    let [valueBytes, heldBytes] = [0, 0];
    const check = (): void => {
      if (this.#heldBytes < heldBytesMax) return;
      const problem = `the values of unsent responses fill the node's limit of ${heldBytesMax >> 20} MiB`;
      throw new ClusterError("OVERLOADED", `${problem}; retry, with fewer concurrent requests`);
    };
    const add = (bytes: number): void => {
      valueBytes += bytes;
      // Like a get of one key, any response may carry one value.
      if (valueBytes <= valueBytesMax || response.closed) return;
      if (heldBytes === 0)
        response.once("close", () => {
          this.#heldBytes -= heldBytes;
        });
      this.#heldBytes += valueBytes - heldBytes;
      heldBytes = valueBytes;
    };
    const reserve = (bytes: number): void => {
      if (valueBytes + bytes > valueBytesMax) check();
      add(bytes);
    };
    return { add, reserve };
  }
}

/**
 * Builds `{"NAME": [...]}` with the further fields that `rest` returns afterwards. Only one item is in
 * the heap at a time: with escapes, the text of 16 MiB of values can take 96 MiB.
 */
export function listResponse<Item>(
  name: string,
  items: readonly Item[],
  describe: (item: Item, index: number) => object | string,
  rest: () => object = () => ({}),
): HttpResponse {
  const pieces: Buffer[] = [];
  let text = `{"${name}":[`;
  for (const [index, item] of items.entries()) {
    text += (index === 0 ? "" : ",") + stringifyItem(describe(item, index));
    if (text.length < pieceLength) continue;
    pieces.push(Buffer.from(text));
    text = "";
  }
  const fields = JSON.stringify(rest()).slice(1, -1);
  text += `]${fields && ","}${fields}}\n`;
  const body = pieces.length === 0 ? text : Buffer.concat([...pieces, Buffer.from(text)]);
  return { status: 200, headers: contentHeaders("application/json"), body };
}
