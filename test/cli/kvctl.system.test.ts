import { spawn } from "node:child_process";
import { existsSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { commands } from "../../bin/program.ts";
import { openEngine } from "../../native-free-engine/index.ts";
import { sized } from "../support/test-size.ts";
import { kvctlInProcess, kvctlPath, newDatabase, scratch } from "./run-kvctl.ts";

describe("put, get and del", () => {
  test("piped get prints exactly the stored bytes", async () => {
    const { run, feed } = newDatabase();
    expect(await run("put", "a", "hello")).toMatchObject({ code: 0, stdout: "", stderr: "" });
    expect(await run("get", "a")).toMatchObject({ code: 0, stdout: "hello", stderr: "" });
    const raw = Buffer.from([0, 255, 10, 13, 10]);
    expect((await feed(raw, "put", "raw", "-")).code).toBe(0);
    expect((await run("get", "raw")).bytes).toEqual(raw);
    expect((await feed("from stdin", "put", "piped")).code).toBe(0);
    expect((await run("get", "piped")).stdout).toBe("from stdin");
    expect((await run("put", "empty", "")).code).toBe(0);
    expect(await run("get", "empty")).toMatchObject({ code: 0, stdout: "" });
    expect((await run("put", "dashed", "--", "--not-an-option")).code).toBe(0);
    expect((await run("get", "dashed")).stdout).toBe("--not-an-option");
  });

  test("put --file stores the file's bytes", async () => {
    const { run } = newDatabase();
    const file = join(scratch(), "value");
    writeFileSync(file, Buffer.from([1, 2, 0, 3]));
    expect((await run("put", "f", "--file", file, "--sync")).code).toBe(0);
    expect((await run("get", "f")).bytes).toEqual(Buffer.from([1, 2, 0, 3]));
    expect(await run("put", "f", "x", "--file", file)).toMatchObject({ code: 2 });
    expect(await run("put", "f", "--file", `${file}.no`)).toMatchObject({
      code: 2,
      stderr: expect.stringContaining("no such file"),
    });
  });

  test("a missing key exits 3 with nothing on stdout, with --json too", async () => {
    const { run } = newDatabase();
    await run("put", "a", "b");
    const plain = await run("get", "nope");
    expect(plain).toMatchObject({ code: 3, stdout: "" });
    expect(plain.stderr).toContain("not found: nope");
    const json = await run("get", "nope", "--json");
    expect(json).toMatchObject({ code: 3, stdout: "" });
    expect(JSON.parse(json.stderr)).toMatchObject({ error: { code: "NOT_FOUND" } });
  });

  test("del removes a key and is idempotent", async () => {
    const { run } = newDatabase();
    await run("put", "a", "b");
    expect(await run("del", "a")).toMatchObject({ code: 0, stdout: "" });
    expect((await run("get", "a")).code).toBe(3);
    expect((await run("del", "a")).code).toBe(0);
  });

  test("--hex and --base64 set the argument encoding", async () => {
    const { run } = newDatabase();
    expect((await run("put", "--hex", "00ff", "c0ffee")).code).toBe(0);
    expect((await run("get", "--base64", "AP8=")).bytes.toString("hex")).toBe("c0ffee");
    const json = await run("get", "--hex", "00ff", "--json");
    expect(JSON.parse(json.stdout)).toEqual({ key: "00ff", value: "c0ffee" });
    expect(await run("get", "--hex", "0x")).toMatchObject({ code: 2 });
    expect(await run("get", "--hex", "--base64", "00")).toMatchObject({ code: 2 });
  });

  test("--ttl expires an entry and rejects invalid durations", async () => {
    const { run } = newDatabase();
    expect((await run("put", "long", "v", "--ttl", "1h")).code).toBe(0);
    expect((await run("get", "long")).stdout).toBe("v");
    expect((await run("put", "short", "v", "--ttl", "1ms")).code).toBe(0);
    expect((await run("get", "short")).code).toBe(3);
    for (const ttl of ["1", "0s", "soon", "11000w"]) {
      const result = await run("put", "k", "v", "--ttl", ttl, "--json");
      expect(result.code, ttl).toBe(2);
      expect(JSON.parse(result.stderr)).toMatchObject({ error: { code: "TTL_INVALID" } });
    }
  });

  test("an argument with invalid UTF-8 is rejected", async () => {
    const { path } = newDatabase();
    // spawn() encodes arguments as UTF-8, so the shell has to generate the invalid byte.
    const script = `"$0" "$1" --db "$2" put "$(printf 'a\\377')" v`;
    const child = spawn("sh", ["-c", script, process.execPath, kvctlPath, path]);
    let stderr = "";
    child.stderr.on("data", (chunk) => {
      stderr += chunk;
    });
    const code = await new Promise((resolve) => child.on("close", resolve));
    expect(code).toBe(2);
    expect(stderr).toContain("KEY_ENCODING");
    expect(stderr).toContain("--hex");
  });
});

describe("scan", () => {
  async function populatedDatabase(): Promise<ReturnType<typeof newDatabase>> {
    const database = newDatabase();
    const keys = ["b", "a", "é", "user:1", "user:2", "user;", "z"];
    const lines = keys.map((key) => JSON.stringify({ key, value: key.toUpperCase() }));
    expect((await database.feed(lines.join("\n"), "import", "-")).code).toBe(0);
    return database;
  }

  test("lists keys in byte order, with bounds, limits and --reverse", async () => {
    const { run } = await populatedDatabase();
    const keys = async (...args: string[]): Promise<string> =>
      (await run("scan", "--keys-only", ...args)).stdout.trim().split("\n").join(" ");
    expect(await keys()).toBe("a b user:1 user:2 user; z é");
    expect(await keys("--reverse", "--limit", "2")).toBe("é z");
    expect(await keys("--prefix", "user:")).toBe("user:1 user:2");
    expect(await keys("--gte", "b", "--lt", "user:2")).toBe("b user:1");
    expect(await keys("--limit", "0")).toBe("");
    expect((await run("scan", "--count")).stdout).toBe("7\n");
    expect((await run("scan", "--count", "--prefix", "user:", "--json")).stdout).toBe(
      '{"count":2}\n',
    );
    expect((await run("scan", "--limit", "1")).stdout).toBe("a\tA\n");
    expect((await run("scan", "--limit", "1", "--hex")).stdout).toBe("61\t41\n");
  });

  test("a prefix of 0xff bytes has no upper bound", async () => {
    const { run } = newDatabase();
    for (const key of ["fe", "ff", "ffff00", "ff01"]) await run("put", "--hex", key, "00");
    const found = await run("scan", "--hex", "--prefix", "ff", "--keys-only");
    expect(found.stdout).toBe("ff\nff01\nffff00\n");
  });

  test("escapes binary data in text output and preserves it in JSON", async () => {
    const { run } = newDatabase();
    await run("put", "--hex", "1b5b33316d0a", "ff");
    expect((await run("scan")).stdout).toBe("\\x1b[31m\\n\t\\xff\n");
    expect(JSON.parse((await run("scan", "--json")).stdout)).toEqual({
      key: "\u001b[31m\n",
      valueBase64: "/w==",
    });
  });

  test("exits 0 without a message when the output pipe closes", async () => {
    const { path, feed } = newDatabase();
    const lines = Array.from(
      { length: sized({ short: 10_000, long: 50_000 }) },
      (_, i) => `{"key":"k${i}","value":"${"v".repeat(50)}"}`,
    );
    await feed(lines.join("\n"), "import", "-");
    for (const verb of ["scan", "export"]) {
      const script = `{ "$0" "$1" --db "$2" ${verb}; echo "exit $?" >&2; } | head -n 1`;
      const child = spawn("sh", ["-c", script, process.execPath, kvctlPath, path]);
      let stderr = "";
      child.stderr.on("data", (chunk) => {
        stderr += chunk;
      });
      await new Promise((resolve) => child.on("close", resolve));
      expect(stderr).toBe("exit 0\n");
    }
  });
});

describe("error handling", () => {
  test.each([
    [["--db", "data", "gett", "a"], /unknown command 'gett'; did you mean get\?/],
    [["--db", "data", "scan", "--lmit", "1"], /unknown option '--lmit'; did you mean --limit\?/],
    [["--db", "data", "get"], /missing required argument 'key'/],
    [["--db", "data", "get", "a", "b"], /too many arguments/],
    [["--db", "data", "scan", "--limit", "x"], /--limit must be a non-negative integer, got x/],
    [["--db", "data", "scan", "--lte", "a", "--lt", "b"], /either --lt or --lte/],
    [["--db", "data", "export", "--format", "xml"], /ndjson, csv or tsv, got xml/],
    [["--db", "data", "import", "-", "--on-error", "panic"], /stop or skip, got panic/],
    [["get", "a"], /no database specified/],
    [["--db", "", "get", "a"], /no database specified/],
    [["dump", "nowhere"], /no such file: nowhere/],
  ])("%j exits 2 with an explanation", async (args, message) => {
    const result = await kvctlInProcess(args);
    expect(result).toMatchObject({ code: 2, stdout: "" });
    expect(result.stderr).toMatch(message);
    expect(result.stderr).not.toMatch(/\n\s+at /);
  });

  test("--json prints usage errors as JSON", async () => {
    const result = await kvctlInProcess(["--json", "scan", "--lmit", "1"]);
    expect(result).toMatchObject({ code: 2, stdout: "" });
    expect(JSON.parse(result.stderr)).toMatchObject({ error: { code: "USAGE" } });
  });

  test("without a command, prints help on stderr and exits 2", async () => {
    const result = await kvctlInProcess([]);
    expect(result).toMatchObject({ code: 2, stdout: "" });
    expect(result.stderr).toContain("Commands:");
  });

  test("read commands and del do not create a database", async () => {
    const { path, run } = newDatabase();
    for (const args of [["get", "a"], ["scan"], ["export"], ["stats"], ["del", "a"], ["verify"]]) {
      const result = await run(...args);
      expect(result, args.join()).toMatchObject({ code: 2, stdout: "" });
      expect(result.stderr).toContain("DATABASE_MISSING");
    }
    expect(existsSync(path)).toBe(false);
  });

  test("SIGINT exits 130", async () => {
    const { path } = newDatabase();
    const child = spawn(process.execPath, [kvctlPath, "--db", path, "put", "a", "-"]);
    // Overfill stdin and wait for "drain", which shows that kvctl has started reading the value.
    child.stdin.write("begin");
    await new Promise((resolve) => child.stdin.once("drain", resolve).write("x".repeat(1 << 20)));
    child.kill("SIGINT");
    expect(await new Promise((resolve) => child.on("close", resolve))).toBe(130);
    expect(existsSync(path)).toBe(false);
  });

  test("KVCTL_DEBUG prints the stack trace", async () => {
    const result = await kvctlInProcess(["--db", "/nowhere", "get", "a"], {
      env: { KVCTL_DEBUG: "1" },
    });
    expect(result.stderr).toMatch(/\n\s+at /);
  });
});

describe("help", () => {
  test("every command has examples, and shows them with -h", async () => {
    for (const { name, examples } of commands) {
      expect(examples.length).toBeGreaterThan(0);
      for (const line of examples) expect(line).toMatch(new RegExp(`kvctl .*\\b${name}\\b`));
    }
    for (const name of ["put", "import"]) {
      const result = await kvctlInProcess([name, "-h"]);
      expect(result).toMatchObject({ code: 0, stderr: "" });
      expect(result.stdout).toContain(`Usage: kvctl ${name}`);
      expect(result.stdout).toMatch(/Examples:\n {2}\S/);
    }
  });

  test("the program lists its commands and exit codes", async () => {
    const result = await kvctlInProcess(["--help"]);
    expect(result.code).toBe(0);
    for (const { name } of commands)
      expect(result.stdout).toMatch(new RegExp(`^ {2}${name} `, "m"));
    expect(result.stdout).toContain("Exit codes: 0 ok");
  });
});

describe("database access", () => {
  test("a locked database allows reads and rejects writes with the lock holder's PID", async () => {
    const { path, run } = newDatabase();
    const engine = await openEngine(path);
    try {
      await engine.put("a", "live");
      expect(await run("get", "a")).toMatchObject({ code: 0, stdout: "live" });
      expect(await run("scan", "--count")).toMatchObject({ code: 0, stdout: "1\n" });
      expect((await run("stats")).code).toBe(0);
      const refused = await run("put", "a", "mine");
      expect(refused).toMatchObject({ code: 2, stdout: "" });
      expect(refused.stderr).toContain("LOCKED");
      expect(refused.stderr).toContain(`${process.pid}`);
      expect(await run("get", "a")).toMatchObject({ stdout: "live" });
    } finally {
      await engine.close();
    }
    expect(readdirSync(path)).not.toContain("LOCK.tmp");
  });

  test("KVCTL_DB is the default for --db", async () => {
    const { path, run } = newDatabase();
    await run("put", "a", "b");
    expect(await kvctlInProcess(["get", "a"], { env: { KVCTL_DB: path } })).toMatchObject({
      stdout: "b",
    });
  });
});
