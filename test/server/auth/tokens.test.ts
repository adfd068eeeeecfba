/** Tests parsing and validation of the token file. */
import { createHash } from "node:crypto";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { parseScope, parseTokens } from "../../../src/server/auth/tokens.ts";
import { parseStrictJson } from "../../../src/server/config/strict-json.ts";

const hashOf = (token: string): string => createHash("sha256").update(token).digest("hex");
const sha256 = hashOf("t0ken");
const good = { name: "ada", sha256, role: "write" };

const parse = (...tokens: object[]) => parseTokens(JSON.stringify({ tokens }), "f.json");

test("lookups match only the exact token or certificate name", () => {
  const registry = parse(good, { name: "bob", certificate: "bob", role: "read" });
  expect(registry.find("t0ken")).toMatchObject({ name: "ada", role: "write", expires: Infinity });
  for (const wrong of ["", "t0ke", "t0kenn", sha256]) expect(registry.find(wrong)).toBeUndefined();
  expect(registry.findByCertificate("bob")).toMatchObject({ role: "read" });
  expect(registry.findByCertificate("ada")).toBeUndefined();
});

test.each([
  "2030-01-31",
  "2030-01-31T00:00:00.000Z",
  "2030-01-31 00:00:00Z",
  "2030-01-31t00:00z",
  "2030-01-31T00:00:00+0000",
  "2030-01-31 05:30:00 +05:30",
  "2030-01-30 22:00:00-02",
  "2030-01-31 00:00:00 UTC",
])("%s is an expiry time", (expires) => {
  expect(parse({ ...good, expires }).find("t0ken")?.expires).toBe(Date.UTC(2030, 0, 31));
});

test("an expiry time needs its offset", () => {
  expect(() => parse({ ...good, expires: "2030-01-31 00:00:00" })).toThrow("with its offset");
});

test("an entry survives a reload only with the same name and credential", () => {
  const before = parse(good).find("t0ken");
  if (before === undefined) return expect.unreachable("the token was not found");
  expect(parse({ ...good, role: "read" }).findCurrent(before)?.role).toBe("read");
  expect(parse({ ...good, sha256: hashOf("new") }).findCurrent(before)).toBeUndefined();
  expect(parse({ ...good, name: "eve" }).findCurrent(before)).toBeUndefined();
  const asCertificate = { name: "ada", certificate: "ada", role: "write" };
  expect(parse(asCertificate).findCurrent(before)).toBeUndefined();
});

describe("an invalid token file is rejected with a reason", () => {
  test.each([
    ["{", /f\.json/],
    ["[]", /must be \{"tokens": \[…\]\}/],
    ['{"tokens": {}}', /must be/],
    ['{"tokens": [], "more": 1}', /must be/],
    ['{"tokens": [], "tokens": []}', /"tokens" appears twice/],
    ['{"tokens": [{"name": "a", "role": "read", "role": "admin"}]}', /"role" appears twice/],
    ['{"tokens": [1]}', /token 1: must be an object/],
  ])("%s", (text, message) => {
    expect(() => parseTokens(text, "f.json")).toThrow(
      expect.objectContaining({ code: "CONFIG_INVALID", message: expect.stringMatching(message) }),
    );
  });

  test.each([
    [{ ...good, name: "" }, /name must be/],
    [{ ...good, name: "a b" }, /name must be/],
    [{ ...good, sha256: "t0ken" }, /sha256 must be the 64 hex digits/],
    [{ name: "ada", role: "read" }, /either sha256 or certificate/],
    [{ ...good, certificate: "ada" }, /either sha256 or certificate/],
    [{ ...good, role: "root" }, /role must be/],
    [{ ...good, role: "admin", prefixes: [":"] }, /admin role cannot be limited/],
    [{ ...good, prefixes: [] }, /prefixes must be/],
    [{ ...good, prefixes: ["nocolon"] }, /prefixes must be/],
    [{ ...good, prefixes: [":%zz"] }, /prefixes must be/],
    [{ ...good, prefixes: ["%ff:"] }, /prefixes must be/],
    [{ ...good, expires: "soon" }, /expires must be/],
    [{ ...good, expires: 5 }, /expires must be/],
    [{ ...good, expires: "2030-13-41" }, /expires must be/],
    [{ ...good, colour: "red" }, /colour is unknown/],
    [
      JSON.parse(`{"name": "a", "sha256": "${sha256}", "role": "read", "__proto__": {}}`),
      /__proto__/,
    ],
  ])("%j", (entry, message) => {
    expect(() => parse(entry)).toThrow(message);
  });

  test("duplicate names or hashes", () => {
    expect(() => parse(good, { ...good, sha256: hashOf("x") })).toThrow(/twice/);
    expect(() => parse(good, { ...good, name: "bob" })).toThrow(/twice/);
  });

  test("a token pasted in place of its hash is not echoed", () => {
    const token = "a-token-put-there-by-mistake";
    expect(() => parse({ ...good, sha256: token })).toThrow(
      expect.objectContaining({ message: expect.not.stringContaining(token) }),
    );
  });
});

test("a scope parses into a bucket and a key prefix with %hh escapes", () => {
  const bytes = (text: string) => new TextEncoder().encode(text);
  const scope = (text: string) => {
    const found = parseScope(text);
    return found && { bucket: found.bucket, prefix: new Uint8Array(found.prefix) };
  };
  expect(scope(":user:")).toEqual({ bucket: "", prefix: bytes("user:") });
  expect(scope("carts:")).toEqual({ bucket: "carts", prefix: bytes("") });
  expect(scope("a%3ab:%00%ff")).toEqual({ bucket: "a:b", prefix: Uint8Array.of(0, 255) });
  expect(scope("Körbe:ü")).toEqual({ bucket: "Körbe", prefix: bytes("ü") });
  for (const text of ["\ufefforders:", "%EF%BB%BForders:"])
    expect(scope(text)?.bucket).toBe("\ufefforders");
});

test("strict JSON matches JSON.parse but rejects duplicate fields", async () => {
  await fc.assert(
    fc.property(fc.json(), (text) => {
      expect(parseStrictJson(text)).toEqual(JSON.parse(text));
    }),
  );
  for (const text of [
    '{"a": 1, "a": 2}',
    '{"a": 1, "\\u0061": 2}',
    '[{"b": {"a": [{}, "a"], "a": 0}}]',
    '{"__proto__": 1, "__proto__": 2}',
  ]) {
    expect(() => parseStrictJson(text)).toThrow(/appears twice/);
  }
  const same = '{"a": {"a": ["a", {"a": "\\"a\\":"}]}, "b": "{\\"b\\": 1}", "c": ["c", "c"]}';
  expect(parseStrictJson(same)).toEqual(JSON.parse(same));
});
