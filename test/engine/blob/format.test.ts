/** Checks the blob file example in the format documentation byte for byte. */
import { expect, test } from "vitest";
import { BlobReader } from "../../../native-free-engine/blob/reader.ts";
import { readReference } from "../../../native-free-engine/blob/reference.ts";
import { BlobWriter } from "../../../native-free-engine/blob/writer.ts";
import { bytesInPage, hex } from "../../support/format-page.ts";
import { newDisk, text } from "../table-fixture.ts";

const path = "/db/000033.blob";
const second = text("ab".repeat(10));
const reference = readReference(bytesInPage("blob-reference"), 0);

test("the writer produces the documented blob file", () => {
  const disk = newDisk();
  const format = { hashSeed: 7, valueBytesMin: 1, compression: "values" } as const;
  const writer = new BlobWriter({ disk, path, number: 33, ...format });
  writer.add(text("milk"));
  expect(writer.add(second)).toEqual(reference);
  writer.finish();
  expect(hex(disk.bytesOf(path))).toBe(hex(bytesInPage("blob-33")));
});

test("the reader decodes the documented blob file, but not for another database", () => {
  const disk = newDisk();
  disk.replace(path, bytesInPage("blob-33"));
  const read = (hashSeed: number) => {
    const value = new Uint8Array(reference.valueBytes);
    const reader = new BlobReader({ disk, directory: "/db", hashSeed });
    try {
      reader.readSync(reference, value);
    } finally {
      reader.closeAll();
    }
    return value;
  };
  expect(read(7)).toEqual(second);
  expect(() => read(8)).toThrow("000033.blob at byte 17: record checksum does not match");
});
