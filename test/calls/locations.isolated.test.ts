/** The locations that the engine, the Level adapter, nodes and kvctl take. */
import { existsSync, mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { beforeEach, expect, type MockInstance, onTestFinished, test, vi } from "vitest";
import { parseLocation } from "../../native-free-engine/base/location.ts";
import { EverwriteLevel } from "../../native-free-engine/level.ts";
import {
  destroyEngine,
  openEngine,
  restoreNode,
  salvageEngine,
  startNode,
  verifyEngine,
} from "../../src/index.ts";
import { kvctlInProcess, scratch } from "../cli/run-kvctl.ts";

const nodeOptions = { listen: "127.0.0.1:0", n: 1, partitions: 2 };
const namesForbidColons = process.platform === "win32";
let home: string;
let warn: MockInstance;
const warningCodes = (): string[] => warn.mock.calls.map(([, { code }]) => code);
const open = (location: string | URL) =>
  openEngine(location, { valueEncoding: "utf8", workers: false });

beforeEach(() => {
  const previous = process.cwd();
  home = scratch();
  process.chdir(scratch());
  vi.stubEnv("HOME", home).stubEnv("USERPROFILE", home);
  warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => {
    process.chdir(previous);
    vi.unstubAllEnvs().restoreAllMocks();
  });
});

test.each([
  ["a file URL", (name: string) => pathToFileURL(join(home, name))],
  ["the text of a file URL", (name: string) => pathToFileURL(join(home, name)).href],
  ["a path in ~", (name: string) => `~/${name}`],
])("every call takes %s", async (_, at) => {
  const db = await open(at("é #1"));
  await db.put("k", "v");
  await db.checkpoint(at("level"));
  await db.close();
  expect((await verifyEngine(at("é #1"))).problems).toEqual([]);
  await salvageEngine(at("é #1"));

  const level = new EverwriteLevel(at("level"));
  await level.checkpoint(at("copy"));
  await level.close();
  await EverwriteLevel.destroy(at("level"));
  expect(await kvctlInProcess(["--db", `${at("copy")}`, "get", "k"])).toMatchObject({
    stdout: "v",
    stderr: "",
  });
  await destroyEngine(at("copy"));
  await kvctlInProcess(["cert", "create-ca", "--dir", `${at("certs")}`]);

  await (await startNode({ ...nodeOptions, data: at("node") })).close();
  await kvctlInProcess(["--db", `${at("node")}`, "checkpoint", `${at("saved")}`]);
  await restoreNode({ checkpoint: at("saved"), data: at("restored") });
  expect(readdirSync(home).sort()).toEqual(["certs", "node", "restored", "saved", "é #1"]);
  expect([readdirSync("."), warningCodes()]).toEqual([[], []]);
});

test.for(["~/db", "file:///db", ":memory:", "everwrite://SECRET@host"])(
  "a database that a release created as %s opens, with one warning",
  async (name, { skip }) => {
    skip(namesForbidColons && name.includes(":"), "Windows: a file name cannot have a colon");
    await kvctlInProcess(["--db", `./${name}`, "put", "k", "v"]);
    for (let i = 0; i < 2; i++) {
      await using db = await open(name);
      expect(await db.get("k")).toBe("v");
    }
    const { stdout, stderr } = await kvctlInProcess(["--db", name, "get", "k"]);
    expect([stdout, stderr]).toEqual(["v", expect.stringMatching(/^warning: --db: .*\n$/)]);
    expect(warningCodes()).toEqual(["EVERWRITE_AMBIGUOUS_LOCATION"]);
    expect(stderr + warn.mock.calls).not.toContain("SECRET");
  },
);

test("a node and the Level adapter warn about an ambiguous location", async () => {
  await (await startNode({ ...nodeOptions, data: "$DATA/node" })).close();
  await new EverwriteLevel("$DATA/level").close();
  expect(warningCodes()).toEqual(Array(2).fill("EVERWRITE_AMBIGUOUS_LOCATION"));
  expect(existsSync("$DATA/node")).toBe(true);
});

test.each([
  "file::memory:",
  "file:./db",
  "redis://:SECRET@host",
  "https://host?token=SECRET",
  "SECRET@host:7400",
  "db1:7400,db2:7400",
  "[::1]:7400",
  "~ada/db",
  "%APPDATA%\\db",
])("%s stays a relative path, and its warning has no token", (text) => {
  const { path, warning } = parseLocation(text);
  expect([path, warning]).toEqual([`./${text}`, expect.stringContaining("working directory")]);
  expect(warning).not.toContain("SECRET");
});

test.each(["db", "./~", "./:memory:", "/a/~/b", "C:\\db", "C://db", "\\\\host\\db", "at-10:30"])(
  "%s is an ordinary path",
  (path) => expect(parseLocation(path)).toEqual({ path }),
);

test("a URL object with another scheme is refused, without its token", async () => {
  const url = new URL("everwrite://SECRET@host");
  const error = { code: "INVALID_ARGUMENT", message: expect.not.stringContaining("SECRET") };
  await expect(open(url)).rejects.toMatchObject(error);
  await expect(startNode({ ...nodeOptions, data: url })).rejects.toMatchObject(error);
});

test("the engine warns about a node's directory, and kvctl reads it without a warning", async () => {
  await (await startNode({ ...nodeOptions, data: "node" })).close();
  mkdirSync("volume/everwrite-node", { recursive: true });
  expect((await kvctlInProcess(["--db", "node", "export"])).code).toBe(0);
  expect(warningCodes()).toEqual([]);
  for (const name of ["node", "volume"]) await (await open(name)).close();
  expect(warningCodes()).toEqual(Array(2).fill("EVERWRITE_NODE_DIRECTORY"));
});

test("an engine error omits the token of a URL that was used as a path", async () => {
  const { code, stderr } = await kvctlInProcess(["--db", "everwrite://SECRET@host", "get", "k"]);
  expect([code === 0, stderr]).toEqual([false, expect.not.stringContaining("SECRET")]);
});
