/**
 * Enforces the repository's rules for layers, import cycles, lazy loading, file names and to-do
 * markers. Each test collects the violations of one rule and expects none.
 */
import { existsSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import type { Node } from "@typescript/typescript6";
import { describe, expect, test } from "vitest";
import { repositoryFiles } from "./support/repository-files.ts";
import { root } from "./support/root.ts";
import { identifiersIn, readSources, type Source, ts, visit } from "./support/sources.ts";

const sources = readSources();
const texts = repositoryFiles()
  .filter((path) => path !== "package-lock.json" && !path.endsWith(".png"))
  .map((path) => ({ path, text: readFileSync(join(root, path), "utf8") }));
const engine = sources.filter(({ path }) => path.startsWith("native-free-engine/"));
const shipped = sources.filter(({ path }) => /^(bin|src|native-free-engine)\/.+\.tsx?$/.test(path));

const engineBase = ["native-free-engine/base/", "native-free-engine/errors.ts"];
const model = ["src/model/", ...engineBase];
const protocol = ["src/protocol/", ...model];
/** The protocol, and the error classes that a caller receives. */
const callerBase = ["src/errors.ts", ...protocol];
const processBase = [
  "src/files/",
  "src/process/",
  "src/settings/",
  "src/transport/",
  ...callerBase,
];

/**
 * What each folder may import besides its own files. The first row that contains a file applies to it.
 * docs/architecture.md shows these layers.
 */
const mayImport: Readonly<Record<string, readonly string[]>> = {
  "native-free-engine/base/": engineBase,
  "native-free-engine/": [],
  "src/model/": engineBase,
  "src/protocol/": model,
  "src/redis/": protocol,
  "src/core/": ["src/redis/", ...protocol],
  "src/store/": ["src/core/", "native-free-engine/", ...callerBase],
  "src/executor/": ["src/store/", "src/core/", "src/redis/", ...callerBase],
  "src/errors.ts": model,
  "src/process/": [],
  "src/files/": ["native-free-engine/env/", ...callerBase],
  "src/transport/": callerBase,
  "src/settings/": ["src/transport/", ...model],
  "src/watch/": callerBase,
  "src/calls/": ["src/watch/", ...callerBase],
  "src/client/": ["src/calls/", "src/watch/", "src/transport/", ...callerBase],
  "src/console/": protocol,
  "src/server/": [
    ...["src/core/", "src/store/", "src/executor/", "src/redis/", "native-free-engine/"],
    ...["src/client/", "src/calls/", "src/watch/", ...processBase],
  ],
  "src/open/": [
    ...["src/client/", "src/server/", "src/core/admin/", "native-free-engine/env/"],
    ...processBase,
  ],
  "src/adapters/": ["src/open/", "src/client/", ...processBase],
  "src/index.ts": ["src/", "native-free-engine/"],
  "bin/": ["src/", "native-free-engine/", "bench/run.ts"],
  "bench/": [
    "src/index.ts",
    "src/adapters/keyv.ts",
    "src/errors.ts",
    "src/process/",
    "native-free-engine/",
  ],
  // Examples import the package by name, as an application does.
  "examples/": [],
  "test/": [""],
};

describe("imports", () => {
  test("every relative import names a file that exists", () => {
    const known = new Set(sources.map(({ path }) => path));
    expect(
      offenders((source) =>
        source.imports.filter((path) => !known.has(path) && !isBuildOutputOrExists(path)),
      ),
    ).toEqual([]);
  });

  test("each folder imports only the folders of its row", () => {
    expect(
      offenders(({ path, imports }) => {
        const row = Object.entries(mayImport).find(([folder]) => path.startsWith(folder));
        const allowed = row?.flat() ?? [];
        return imports.filter((one) => !allowed.some((folder) => one.startsWith(folder)));
      }),
    ).toEqual([]);
  });

  test("the folders that the simulator runs import no module that performs I/O", () => {
    const pure = sources.filter(({ path }) => /^src\/(model|protocol|redis|core)\//.test(path));
    const isPure = (name: string): boolean => name === "node:crypto" || name === "node:util";
    expect(offenders(({ packages }) => packages.filter((name) => !isPure(name)), pure)).toEqual([]);
  });

  test("package.json declares exactly the dependencies that the source imports", () => {
    // devalue, jsonc-parser and the console's packages are bundled.
    const imported = shipped
      .filter(({ path }) => !path.startsWith("src/console/"))
      .flatMap(({ packages }) => packages)
      .filter((name) => !/^(node:|devalue$|jsonc-parser$)/.test(name));
    const { dependencies } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
    // The source loads only the WebAssembly file of wasmoon-lua5.1.
    expect(new Set(["wasmoon-lua5.1", ...imported])).toEqual(new Set(Object.keys(dependencies)));
  });

  test("no files import each other in a cycle", () => {
    expect(findCycle(sources)).toEqual([]);
  });

  test("no sibling folders or files of the source import each other in a cycle", () => {
    const product = sources.filter(({ path }) => !path.startsWith("test/"));
    expect(findCycle(siblingGraph(product))).toEqual([]);
  });

  test("the sibling check finds a folder cycle that contains no file cycle", () => {
    const files = [
      { path: "src/a/one.ts", imports: ["src/b/nested/two.ts"] },
      { path: "src/b/three.ts", imports: ["src/a/four.ts"] },
    ];
    expect(findCycle(files)).toEqual([]);
    expect(findCycle(siblingGraph(files))).toEqual(["src/a", "src/b", "src/a"]);
  });

  const engineCode = "native-free-engine/(?!base/|env/platform|errors)";
  const nodeCode = `${engineCode}|src/(core|store|server|redis)/`;

  test.each([
    ["bin/kvctl.ts", "(?!bin/kvctl)"],
    ["bin/program.ts", `${nodeCode}|src/(client|calls|watch|open|protocol/codec|model/ring)/`],
    ["src/index.ts", `${nodeCode}|src/(client/client|open/open|watch/|protocol/|model/ring/)`],
    ["src/client/client.ts", nodeCode],
    ["src/adapters/keyv.ts", `${nodeCode}|src/(client/client|open/open)`],
    ["src/adapters/unstorage.ts", `${nodeCode}|src/(client/client|open/open)`],
  ])("%s loads the code that it may not need only on first use", (entry, lazy) => {
    expect(sources.map(({ path }) => path)).toContain(entry);
    expect(transitiveImports(entry).filter((path) => path.match(`^(${lazy})`))).toEqual([]);
  });

  test("every dynamic import of the library explains a load failure", () => {
    const library = shipped.filter(({ path }) => !path.startsWith("bin/"));
    expect(offenders(({ tree }) => importsWithoutCatch(tree), library)).toEqual([]);
  });

  test("the load failure check finds only the imports that lack the handler", () => {
    const text = `import("a").catch(rethrowLoadFailure); import("b"); import("c").catch(ignore);
      Promise.all([import("d")]).catch(rethrowLoadFailure); let e: typeof import("e");`;
    const tree = ts.createSourceFile("sample.ts", text, ts.ScriptTarget.Latest, true);
    expect(importsWithoutCatch(tree)).toEqual(['import("b")', 'import("c")']);
  });

  test("no module of the package awaits at its top level, so that require() can load it", () => {
    expect(
      offenders(({ tree }) => tree.statements.filter(hasTopLevelAwait).map(firstLine), shipped),
    ).toEqual([]);
  });
});

describe("the engine", () => {
  test("gets time and randomness only through Env", () => {
    // The exempt files need real time: they implement `Clock`, the delay of preloads, the lifetime of a
    // shared error, and the timeout for unresponsive worker threads.
    const exempt = [
      "system-clock.ts",
      "real-timers.ts",
      "lazy-package.ts",
      "call-memory.ts",
      "compaction/thread-workers.ts",
    ];
    const banned = ["dateNow", "Math.random", "performance", "setTimeout", "setInterval"];
    const inside = engine.filter(({ path }) => !exempt.some((edge) => path.endsWith(edge)));
    expect(offendingNames(banned, inside)).toEqual([]);
    // Biome bans the other fakeable clocks, but cannot match a call without arguments.
    const library = /^(native|src\/(?!console))/;
    expect(offendingLines(/new Date\(\)/).filter((place) => library.test(place))).toEqual([]);
  });

  test("prints nothing, and reads no environment", () => {
    expect(offendingNames(["console", "process.stdout"], engine)).toEqual([]);
    // Only NODE_OPTIONS can tell the size of the heap.
    const others = engine.filter(({ path }) => !path.endsWith("/old-generation.ts"));
    expect(offendingNames(["process.env"], others)).toEqual([]);
  });

  test("kvctl prints through one file", () => {
    const printers = ["console", "process.stdout", "process.stderr"];
    // kvctl.ts prints the error for an older Node, which cannot load the other modules.
    const writers = ["bin/kvctl.ts", "bin/cli/output.ts", "src/server/logging/log-sink.ts"];
    const others = shipped.filter(({ path }) => !writers.includes(path));
    expect(offendingNames(printers, others)).toEqual([]);
  });
});

test("only env/ and the module for child processes ask for the operating system", () => {
  const allowed = /^(native-free-engine\/env\/|src\/process\/child-processes\.ts)/;
  const others = shipped.filter(({ path }) => !allowed.test(path));
  expect(offendingNames(["process.platform", "os.platform", "platform"], others)).toEqual([]);
});

test("only the decoder of stored rings compares a protocol version with a number", () => {
  // Other code asks `supports` for a named feature, so that the old branch can be found and deleted.
  const version = String.raw`(protocol\w*(\(.*?\))?|(socket|frame|writer|incoming)\w*\.version)`;
  const operator = "(<|>|<=|>=|===|!==)";
  const comparison = new RegExp(
    String.raw`${version} ${operator} \d|\b\d+ ${operator} [\w.#]*${version}`,
    "i",
  );
  const checked = texts.filter(({ path }) =>
    /^(bin|src)\/(?!protocol\/codec\/ring\.ts)/.test(path),
  );
  expect(offendingLines(comparison, checked)).toEqual([]);
  for (const line of ["ring.protocol >= 6", "5 < state.protocol", "socket.version === 1"])
    expect(line).toMatch(comparison);
});

describe("names and comments", () => {
  test("file names are specific and in kebab-case", () => {
    const banned = /utils?|helpers?|common|misc|manager|base-class/;
    const bad = sources
      .map(({ path }) => path)
      .filter((path) => {
        const stem = basename(path).replace(
          /((\.isolated)?(\.system)?\.test|\.config)?\.(tsx?|mjs)$/,
          "",
        );
        return !/^[a-z0-9]+(-[a-z0-9]+)*$/.test(stem) || banned.test(stem);
      });
    expect(bad).toEqual([]);
  });

  test("every path can be checked out on macOS and Windows", () => {
    const paths = repositoryFiles().map((path) => path.toLowerCase());
    const reserved = /(^|\/)(con|prn|aux|nul|com\d|lpt\d)([./]|$)|[<>:"|?*]|[. ](\/|$)/;
    expect(paths.filter((path, i) => reserved.test(path) || paths.indexOf(path) < i)).toEqual([]);
  });

  test("only package entry points are named index.ts", () => {
    const entryPoints = ["native-free-engine/index.ts", "src/index.ts"];
    const indexes = sources.filter(({ path }) => basename(path) === "index.ts");
    expect(indexes.map(({ path }) => path).filter((path) => !entryPoints.includes(path))).toEqual(
      [],
    );
  });

  test("every shipped file has a header comment", () => {
    const withoutHeader = shipped.filter(({ text }) => !/^(#!.*\n)?\/\*\*/.test(text));
    expect(withoutHeader.map(({ path }) => path)).toEqual([]);
  });
});

describe("test files", () => {
  const tests = sources.filter(({ path }) => path.endsWith(".test.ts"));
  const pathsOf = (some: readonly Source[]) => some.map(({ path }) => path);

  test("only system tests spawn programs", () => {
    const spawners = /(kvctl-process|blocking-spawn|released)\.mjs$|serve-process\.ts$/;
    const spawning = tests.filter(
      ({ imports, packages }) =>
        packages.includes("node:child_process") || imports.some((path) => spawners.test(path)),
    );
    expect(pathsOf(spawning).filter((path) => !path.endsWith(".system.test.ts"))).toEqual([]);
  });

  test("a blocking spawn has the timeout of blocking-spawn.mjs", () => {
    const unbounded = /^import \{[^}]*Sync\b[^}]*\} from "node:child_process"/m;
    expect(pathsOf(tests.filter(({ text }) => unbounded.test(text)))).toEqual([]);
  });

  test("no test is retried or sets its own timeout", () => {
    const option = /^ *(test|describe)\b.*", \{.*\b(retry|timeout): \d|^\}, [\d_]+\);$/m;
    expect(pathsOf(tests.filter(({ text }) => option.test(text)))).toEqual([]);
  });
});

describe("leftovers", () => {
  test("no focused tests or to-do markers remain", () => {
    const marks = new RegExp(
      `\\b(TO${"DO"}|FIX${"ME"}|XX${"X"})\\b|\\b(test|describe|it)\\.on${"ly"}\\b`,
    );
    expect(offendingLines(marks)).toEqual([]);
  });

  test("no file names a machine, its folders or its package registry", () => {
    const places = new RegExp(
      ["/wo" + "rk/", "/ro" + "ot/", "/ho" + "me/", "/Us" + "ers/"].join("|"),
    );
    const hosts = new RegExp(
      ["artif" + "actory", "verda" + "ccio", "npm" + "mirror"].join("|"),
      "i",
    );
    expect([...offendingLines(places), ...offendingLines(hosts)]).toEqual([]);
  });

  test("the lock file names no registry", () => {
    expect(readFileSync(join(root, "package-lock.json"), "utf8")).not.toContain('"resolved"');
  });
});

/** Returns the file and its transitive static imports. */
function transitiveImports(first: string): string[] {
  const byPath = new Map(sources.map((source) => [source.path, source]));
  const loaded = new Set([first]);
  for (const path of loaded) for (const next of byPath.get(path)?.loads ?? []) loaded.add(next);
  return [...loaded];
}

function offenders(find: (source: Source) => readonly string[], among = sources): string[] {
  return among.flatMap((source) => find(source).map((what) => `${source.path}: ${what}`));
}

function offendingNames(banned: readonly string[], among: readonly Source[]): string[] {
  return offenders(
    (source) => {
      const words = banned.map((name) => name.split(".").at(-1)!);
      // A text search is much faster than a visit of the syntax tree.
      if (!words.some((word) => source.text.includes(word))) return [];
      const names = identifiersIn(source);
      return banned.filter((name) => names.has(name));
    },
    [...among],
  );
}

/** Returns the lines that match `pattern`, by default in every file of the repository. */
function offendingLines(pattern: RegExp, among = texts): string[] {
  return among
    .filter(({ text }) => pattern.test(text))
    .flatMap(({ path, text }) =>
      text
        .split("\n")
        .flatMap((line, index) => (pattern.test(line) ? [`${path}:${index + 1}`] : [])),
    );
}

/** Returns true if an import path refers to build output in dist/ or to another existing file. */
function isBuildOutputOrExists(path: string): boolean {
  return path.startsWith("dist/") || existsSync(join(root, path));
}

type ImportGraph = readonly Pick<Source, "path" | "imports">[];

/**
 * Maps each import to an edge between two entries of the deepest folder that contains both files.
 * For example, src/a/x.ts importing src/b/c/y.ts becomes an edge from src/a to src/b.
 */
function siblingGraph(files: ImportGraph): ImportGraph {
  const edges = new Map<string, Set<string>>();
  for (const { path, imports } of files) {
    const from = path.split("/");
    for (const imported of imports) {
      const to = imported.split("/");
      const depth = from.findIndex((segment, i) => segment !== to[i]) + 1;
      const entry = from.slice(0, depth).join("/");
      const targets = edges.get(entry) ?? new Set<string>();
      edges.set(entry, targets.add(to.slice(0, depth).join("/")));
    }
  }
  return [...edges].map(([path, targets]) => ({ path, imports: [...targets] }));
}

function findCycle(among: ImportGraph): string[] {
  const byPath = new Map(among.map((source) => [source.path, source]));
  const finished = new Set<string>();
  const walk = (path: string, trail: readonly string[]): string[] => {
    const at = trail.indexOf(path);
    if (at !== -1) return [...trail.slice(at), path];
    if (finished.has(path)) return [];
    for (const next of byPath.get(path)?.imports ?? []) {
      const cycle = walk(next, [...trail, path]);
      if (cycle.length > 0) return cycle;
    }
    finished.add(path);
    return [];
  };
  for (const { path } of among) {
    const cycle = walk(path, []);
    if (cycle.length > 0) return cycle;
  }
  return [];
}

/** Returns each `import()` that lacks `.catch(rethrowLoadFailure)` on itself or its `Promise.all`. */
function importsWithoutCatch(tree: Node): string[] {
  const found: string[] = [];
  visit(tree, (node) => {
    if (node.kind !== ts.SyntaxKind.ImportKeyword || !ts.isCallExpression(node.parent)) return;
    const call = node.parent;
    const promise = ts.isArrayLiteralExpression(call.parent) ? call.parent.parent : call;
    const isHandled =
      ts.isPropertyAccessExpression(promise.parent) &&
      promise.parent.parent.getText().endsWith(".catch(rethrowLoadFailure)");
    if (!isHandled) found.push(call.getText());
  });
  return found;
}

function hasTopLevelAwait(statement: Node): boolean {
  if (ts.isFunctionLike(statement)) return false;
  if (ts.isAwaitExpression(statement)) return true;
  if (ts.isForOfStatement(statement) && statement.awaitModifier) return true;
  return ts.forEachChild(statement, (child) => hasTopLevelAwait(child) || undefined) ?? false;
}

function firstLine(node: Node): string {
  return node.getText().split("\n", 1).join();
}

test("every property test awaits fast-check, so that a failed property fails its test", () => {
  const unawaitedCall = /(?<!await )\bfc\s*\.(assert|sample)\(.*/g;
  const violations = texts
    .filter(({ path }) => path.endsWith(".test.ts"))
    .flatMap(({ path, text }) =>
      (text.match(unawaitedCall) ?? []).map((call) => `${path}: ${call}`),
    );
  expect(violations).toEqual([]);
});
