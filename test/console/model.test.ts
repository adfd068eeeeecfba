/** Tests the console's conversions and calculations without a browser. */
import fc from "fast-check";
import { expect, test } from "vitest";
import { formatKey, indentJson, parseHex, parseKey } from "../../src/console/model/bytes.ts";
import { createDraft, draftBytes } from "../../src/console/model/draft.ts";
import { hasCounterReset, parseScrape, trafficBetween } from "../../src/console/model/traffic.ts";

const unit = fc.constantFrom(..."%2Ff /+\r\n\0\ufeff\u202eé😀");
const bytes = fc.oneof(
  fc.uint8Array(),
  fc.string({ unit }).map((text) => new TextEncoder().encode(text)),
);

test("a displayed key parses to the same bytes", () => {
  fc.assert(fc.property(bytes, (key) => Buffer.from(key).equals(parseKey(formatKey(key)))));
});

test("an unedited draft has the same bytes", () => {
  fc.assert(
    fc.property(bytes, (value) => Buffer.from(value).equals(draftBytes(createDraft(value)))),
  );
});

test.each(["f", "0 1", "zz", "0x00"])("the hex %j is rejected", (text) => {
  expect(() => parseHex(text)).toThrow("Invalid hex");
});

test("indenting JSON keeps large numbers, duplicate fields and strings", () => {
  expect(indentJson('{"a":9007199254740993, "a":"\\", {"}')).toBe(
    '{\n  "a": 9007199254740993,\n  "a": "\\", {"\n}',
  );
});

test("traffic covers only the data requests between two scrapes", () => {
  const scrape = (step: number) => {
    const lines = [
      `requests_total{op="get",code="OK"} ${80 * step}`,
      `requests_total{op="get",code="NOT_FOUND"} ${10 * step}`,
      `requests_total{op="get",code="TIMEOUT"} ${10 * step}`,
      `requests_total{op="admin",code="OK"} ${7 * step}`,
      `request_duration_seconds_bucket{le="0.001",op="get"} ${25 * step}`,
      `request_duration_seconds_bucket{le="0.005",op="get"} ${75 * step}`,
      `request_duration_seconds_bucket{le="+Inf",op="get"} ${100 * step}`,
    ];
    return parseScrape(lines.map((line) => `everwrite_${line}\n`).join(""), step * 2000);
  };
  expect(trafficBetween(scrape(1), scrape(2))).toEqual({ rate: 50, errorRate: 5, p50: 3, p99: 5 });
  expect(hasCounterReset(scrape(1), scrape(2))).toBe(false);
  expect(hasCounterReset(scrape(2), scrape(1))).toBe(true);
});
