/** File name parsing must be strict, because opening a database deletes obsolete engine files. */
import { expect, test } from "vitest";
import {
  logName,
  manifestName,
  parseFileName,
  pathIn,
  tableName,
} from "../../../native-free-engine/base/file-names.ts";

const numbers = [1, 33, 999_999, 1_000_000, Number.MAX_SAFE_INTEGER];

test("file kind and number round-trip through the file name", () => {
  expect([tableName(33), logName(34), manifestName(12)]).toEqual([
    "000033.sst",
    "000034.log",
    "MANIFEST-000012",
  ]);
  for (const number of numbers) {
    expect(parseFileName(tableName(number))).toEqual({ kind: "table", number });
    expect(parseFileName(logName(number))).toEqual({ kind: "log", number });
    expect(parseFileName(manifestName(number))).toEqual({ kind: "manifest", number });
  }
  expect(parseFileName("CURRENT")).toEqual({ kind: "current", number: 0 });
  expect(parseFileName("LOCK")).toEqual({ kind: "lock", number: 0 });
});

test("a temporary file is recognized only if its base name is an engine file", () => {
  expect(parseFileName("CURRENT.tmp")).toEqual({ kind: "temporary", number: 0 });
  expect(parseFileName("000033.sst.tmp")).toEqual({ kind: "temporary", number: 33 });
  expect(parseFileName("notes.tmp").kind).toBe("other");
  expect(parseFileName("CURRENT.tmp.tmp").kind).toBe("other");
  expect(parseFileName(".tmp").kind).toBe("other");
});

test("non-canonical names are not recognized as engine files", () => {
  const foreignNames = [
    "",
    "33.sst",
    "0000033.sst",
    "000000.sst",
    "000033.SST",
    "000033.sst ",
    "000033.ldb",
    "000033",
    "-00033.sst",
    "0x0033.sst",
    "MANIFEST-12",
    "MANIFEST-000012.sst",
    "MANIFEST-000012.log",
    "manifest-000012",
    "9007199254740993.sst",
    "99999999999999999999.log",
    "current",
    "lock",
    "٠٠٠٠٣٣.sst",
  ];
  for (const name of foreignNames)
    expect(parseFileName(name), name).toEqual({ kind: "other", number: 0 });
});

test("a path joins the directory and the file name", () => {
  expect(pathIn("/db", tableName(7))).toBe("/db/000007.sst");
});
