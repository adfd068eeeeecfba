/**
 * Transpiles the TypeScript programs under test/ into a cache, so that they run on any Node version
 * with any flags. Only changed files are transpiled, and types are not checked.
 */
import { spawnSync } from "node:child_process";
import { mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { parseSync, transformSync } from "rolldown/utils";

const root = fileURLToPath(new URL("../..", import.meta.url));
/**
 * Output directory. The simulator's determinism guard recognizes project code in stack traces by
 * the name "everwrite-programs".
 */
const cacheDirectory = join(root, "node_modules", ".cache", "everwrite-programs");
const transformOptions = {
  target: "es2023",
  tsconfig: false,
  typescript: { onlyRemoveTypeImports: true, rewriteImportExtensions: true },
  sourcemap: true,
};

/** Returns the path of the compiled test/NAME/main.ts. */
export function compiledPath(name) {
  return join(cacheDirectory, "test", name, "main.js");
}

export function compile(name) {
  compileWithImports(join("test", name, "main.ts"));
}

/** Compiles and imports a TypeScript module. `path` is relative to the repository. */
export function importCompiled(path) {
  compileWithImports(path);
  return import(pathToFileURL(join(cacheDirectory, path.replace(/ts$/, "js"))).href);
}

function compileWithImports(entry) {
  mkdirSync(cacheDirectory, { recursive: true });
  writeAtomically(join(cacheDirectory, "package.json"), JSON.stringify({ type: "module" }));
  const paths = new Set([entry]);
  // Transpile all transitive imports. A Set iterator also visits paths added during the loop.
  for (const path of paths) for (const next of transpile(path)) paths.add(next);
}

/** Compiles and runs test/NAME/main.ts. Passes `programArgs` to the program and `flags` to Node. */
export function runCompiled(name, { flags = [], programArgs = process.argv.slice(2) } = {}) {
  compile(name);
  const args = [...flags, compiledPath(name), ...programArgs];
  const { status } = spawnSync(process.execPath, args, { stdio: "inherit" });
  process.exitCode = status ?? 1;
}

/** Transpiles a file if it has changed, and returns the paths of its imports. */
function transpile(path) {
  const fileName = join(root, path);
  const text = readFileSync(fileName, "utf8");
  const target = join(cacheDirectory, path.replace(/ts$/, "js"));
  const compiledAt = statSync(target, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (compiledAt <= statSync(fileName).mtimeMs) {
    mkdirSync(dirname(target), { recursive: true });
    writeAtomically(target, toJavaScript(fileName, text));
  }
  return importsOf(fileName, text)
    .filter((imported) => /^\..*\.(ts|mjs)$/.test(imported))
    .map((imported) => join(dirname(path), imported));
}

function toJavaScript(fileName, text) {
  const { code, map, errors } = transformSync(fileName, text, transformOptions);
  if (errors.length > 0) throw new AggregateError(errors, `cannot compile ${fileName}`);
  const encodedMap = Buffer.from(JSON.stringify(map)).toString("base64");
  return `${code}//# sourceMappingURL=data:application/json;base64,${encodedMap}\n`;
}

/** Returns the specifiers of the file's imports, re-exports and dynamic imports. */
function importsOf(fileName, text) {
  const { staticImports, staticExports, dynamicImports } = parseSync(fileName, text).module;
  const statements = [...staticImports, ...staticExports.flatMap(({ entries }) => entries)];
  return [
    ...statements.flatMap(({ moduleRequest }) => moduleRequest?.value ?? []),
    ...dynamicImports.map(({ moduleRequest: { start, end } }) => text.slice(start + 1, end - 1)),
  ];
}

/**
 * Writes a temporary file and renames it, because another process may be compiling or running the
 * same file.
 */
function writeAtomically(path, text) {
  const temporary = `${path}.${process.pid}`;
  writeFileSync(temporary, text);
  renameSync(temporary, path);
}
