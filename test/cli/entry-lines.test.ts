import { describe, expect, test } from "vitest";
import { decode, escapeBytes, quote } from "../../bin/cli/bytes.ts";
import { duration, parseDuration, rate, size } from "../../bin/cli/units.ts";
import { formatEntry, lineParser } from "../../bin/data/entry-lines.ts";
import { rawJsonMember } from "../../bin/data/json-text.ts";
import { type InputLine, readLineBatches } from "../../bin/data/line-reader.ts";
import { decodeInput } from "../../bin/import/decoding.ts";
import { pick, randomBytes, randomFrom, seed } from "../support/random.ts";

const limits = { keyBytesMax: 65536, valueBytesMax: 1 << 20 };
const json = lineParser({ format: "ndjson", encoding: "text" }, limits);
const tsv = lineParser({ format: "tsv", encoding: "text" }, limits);

function toHex(value: unknown): string {
  return Buffer.from(value as string | Uint8Array).toString("hex");
}

describe("entry formatting", () => {
  const random = randomFrom(seed);
  const samples = Array.from({ length: 300 }, (_, i) => {
    const texts = [
      "",
      "a",
      "naïve",
      "日本",
      '"quoted"',
      "tab\there",
      "C:\\new",
      "\u0000",
      "\ufeff",
    ];
    const text = (): Uint8Array =>
      i % 3 === 0 ? randomBytes(random, pick(random, 12)) : Buffer.from(texts[pick(random, 9)]!);
    return { key: text(), value: text() };
  });

  test.each(["text", "hex", "base64"] as const)("round-trips through NDJSON in %s", (encoding) => {
    const form = { format: "ndjson", encoding } as const;
    for (const { key, value } of samples) {
      const line = formatEntry(key, value, form);
      const parsed = lineParser(form, limits)(line.slice(0, -1));
      expect(parsed, `${line} (seed ${seed})`).toMatchObject({ type: "put" });
      if (!parsed || !("key" in parsed)) continue;
      expect([toHex(parsed.key), toHex(parsed.value)]).toEqual([toHex(key), toHex(value)]);
    }
  });

  test("round-trips through TSV or fails with NOT_TEXT", () => {
    let refused = 0;
    for (const { key, value } of samples) {
      let line: string;
      try {
        line = formatEntry(key, value, { format: "tsv", encoding: "text" });
      } catch (error) {
        expect(error).toMatchObject({ code: "NOT_TEXT", exit: 2 });
        refused += 1;
        continue;
      }
      const parsed = tsv(line.slice(0, -1));
      if (!parsed || !("key" in parsed)) throw new Error(`${line} (seed ${seed})`);
      expect([toHex(parsed.key), toHex(parsed.value)]).toEqual([toHex(key), toHex(value)]);
    }
    expect(refused).toBeGreaterThan(10);
    expect(refused).toBeLessThan(290);
  });

  test("produces valid JSON that preserves the text", () => {
    const line = formatEntry(Buffer.from("k"), Buffer.from("v\n"), {
      format: "ndjson",
      encoding: "text",
    });
    expect(JSON.parse(line)).toEqual({ key: "k", value: "v\n" });
  });
});

describe("NDJSON parsing", () => {
  test.each([
    ['{"key":"a","value":"b"}', "b"],
    ['{"key":"a", "value": "b"}\r', "b"],
    ['{ "value" : "b" , "key" : "a" }', "b"],
    ['{"key":"a","value":"\\u0062\\n"}', "b\n"],
    ['{"key":"a","value":{"x": 1}}', '{"x": 1}'],
    ['{"key":"a","value":[1,"]",{}] }', '[1,"]",{}]'],
    ['{"key":"a","value":12345678901234567890}', "12345678901234567890"],
    ['{"key":"a","value":1.0}', "1.0"],
    ['{"key":"a","value":null}', "null"],
    ['{"key":"a","value":false,"more":"x"}', "false"],
    ['{"key":"a","value":"first","value":"last"}', "last"],
    ['{"key":"a","value":""}', ""],
    ['{"key":"a","value":"\ud83d\ude00"}', "😀"],
  ])("%s stores %j", (line, value) => {
    expect(json(line)).toEqual({ type: "put", key: "a", value });
  });

  test.each([
    ["", undefined],
    ["  \r", undefined],
    ["{", /not JSON/],
    ["[", /found a JSON array/],
    ["[1]", /not a JSON object/],
    ["null", /not a JSON object/],
    ['{"key":"a"}', /missing "value"/],
    ['{"value":"a"}', /missing "key"/],
    ['{"key":1,"value":"a"}', /"key" must be a string, got "1"/],
    ['{"key":"a","keyBase64":"YQ==","value":""}', /both/],
    ['{"keyBase64":"?","value":""}', /not base64/],
    ['{"key":"a","value":"\\ud800"}', /lone surrogate/],
    ['{"key":"a\tb","value":"c"}', /not JSON/],
    [`{"key":"${"k".repeat(65537)}","value":""}`, /key is 65537 bytes, limit 65536/],
    [`{"key":"${"é".repeat(32769)}","value":""}`, /key is 65538 bytes, limit 65536/],
    [`{"key":"","value":"${"v".repeat((1 << 20) + 1)}"}`, /value is 1048577 bytes/],
  ])("%.40s yields no entry", (line, problem) => {
    const parsed = json(line);
    if (problem === undefined) expect(parsed).toBeUndefined();
    else expect(parsed).toMatchObject({ problem: expect.stringMatching(problem) });
  });

  test("rawJsonMember ignores nested members and string contents", () => {
    const line = '{"a":{"value":1},"b":"\\"value\\":2","value" : [ {"c":"}"} ] ,"d":[]}';
    expect(rawJsonMember(line, "value")).toBe('[ {"c":"}"} ]');
    expect(rawJsonMember(line, "e")).toBeUndefined();
  });
});

describe("TSV parsing", () => {
  test("splits at the first TAB and does not unescape", () => {
    expect(tsv("a\tb\tc\r")).toEqual({ type: "put", key: "a", value: "b\tc" });
    expect(tsv('a\t"b\\n"')).toEqual({ type: "put", key: "a", value: '"b\\n"' });
    expect(tsv("\t")).toEqual({ type: "put", key: "", value: "" });
    expect(tsv("")).toBeUndefined();
    expect(tsv("no tab")).toMatchObject({ problem: expect.stringMatching(/no TAB/) });
  });
});

describe("line reader", () => {
  async function read(bytes: Uint8Array, chunkBytes: number, max = 1000): Promise<InputLine[]> {
    async function* chunks(): AsyncIterable<Uint8Array> {
      for (let at = 0; at < bytes.length; at += chunkBytes)
        yield bytes.subarray(at, at + chunkBytes);
    }
    const lines: InputLine[] = [];
    for await (const batch of readLineBatches(decodeInput(chunks()), max)) lines.push(...batch);
    return lines;
  }

  test("returns the same lines for every chunk size", async () => {
    const text = "\ufefffirst\n\nthird é日😀\nfourth\r\nlast without a line feed";
    const bytes = Buffer.from(text);
    for (let chunk = 1; chunk <= bytes.length; chunk++) {
      expect(await read(bytes, chunk)).toEqual(text.slice(1).split("\n"));
    }
  });

  test("decodes UTF-16 with a byte order mark", async () => {
    const text = "first é\r\n日😀";
    const little = Buffer.from(`\ufeff${text}`, "utf16le");
    const big = Buffer.from(little).swap16();
    for (const chunk of [2, 3, 100]) {
      expect(await read(little, chunk)).toEqual(text.split("\n"));
      expect(await read(big, chunk)).toEqual(text.split("\n"));
    }
    await expect(read(little.subarray(0, -1), 5)).rejects.toThrow("is not valid UTF-16");
  });

  test("invalid UTF-8 ends the input, and the error names its line", async () => {
    const valid = Buffer.from("é\n".repeat(30_000));
    const bytes = Buffer.concat([valid, Buffer.from("a\n\xff\nb\n", "latin1")]);
    for (const chunk of [997, 1000, 100_000])
      await expect(read(bytes, chunk)).rejects.toThrow("line 30002 is not valid UTF-8");
  });

  test("reports an oversized line once and continues", async () => {
    const bytes = Buffer.from(`${"x".repeat(50)}\nok\n`);
    for (const chunk of [1, 7, 20]) {
      const [first, second] = await read(bytes, chunk, 20);
      expect(first).toEqual({ problem: "line is over the limit of 20 bytes" });
      expect(second).toBe("ok");
    }
  });

  test("empty input has no lines", async () => {
    expect(await read(new Uint8Array(0), 10)).toEqual([]);
    expect(await read(Buffer.from("\n"), 10)).toEqual([""]);
  });
});

describe("bytes as arguments", () => {
  test("hex and base64 decoding rejects partly valid input", () => {
    expect(decode("00fF", "hex")).toEqual(Buffer.from([0, 255]));
    for (const bad of ["0", "0g", "00 ff"]) expect(decode(bad, "hex")).toBeUndefined();
    for (const good of ["AP8=", "AP8", "_-8="]) expect(decode(good, "base64")).toBeDefined();
    for (const bad of ["AP8==A", "A", "AP 8="]) expect(decode(bad, "base64")).toBeUndefined();
  });

  test("terminal control sequences are escaped", () => {
    expect(escapeBytes(Buffer.from("a\u001b[31m\n\u202eb\\"))).toBe("a\\x1b[31m\\n\\u{202e}b\\\\");
    expect(escapeBytes(Buffer.from([0xff, 0x41, 0x5c, 0x0a]))).toBe("\\xffA\\\\\\n");
    expect(quote("a\u001bb\\")).toBe('"a\\u001bb\\\\"');
    expect(quote("x".repeat(100)).length).toBeLessThan(70);
  });
});

describe("units", () => {
  test("durations need a number above 0 and a unit", () => {
    expect(["500ms", "1.5h", "7d", " 2w "].map(parseDuration)).toEqual([
      500, 5_400_000, 604_800_000, 1_209_600_000,
    ]);
    for (const bad of ["", "5", "0s", "-1s", "1y", "1e3s", "h", "9999999999999w"]) {
      expect(() => parseDuration(bad), bad).toThrow(/invalid TTL/);
    }
  });

  test("sizes and rates are rounded for display", () => {
    expect([0, 1023, 1024, 1536 << 10].map(size)).toEqual(["0 B", "1023 B", "1.0 KiB", "1.5 MiB"]);
    expect(rate(123_456, 1000)).toBe("123,000/s");
    expect(rate(5, 0)).toBe("0/s");
  });

  test("durations that round to 60 seconds carry into the minutes", () => {
    expect([45, 999.6, 1_240, 59_960, 119_600, 125_000].map(duration)).toEqual([
      "45 ms",
      "1.00 s",
      "1.24 s",
      "1 min 0 s",
      "2 min 0 s",
      "2 min 5 s",
    ]);
  });
});
