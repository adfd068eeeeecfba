/**
 * Transpiles the TypeScript programs under test/ into a cache, so that they run on any Node version
 * with any flags. Only changed files are transpiled, and types are not checked.
 */
import { spawnSync } from "node:child_process";
import { mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import ts from "typescript";

const root = fileURLToPath(new URL("../..", import.meta.url));
/**
 * Output directory. The simulator's determinism guard recognizes project code in stack traces by
 * the name "everwrite-programs".
 */
const cacheDirectory = join(root, "node_modules", ".cache", "everwrite-programs");
const compilerOptions = {
  target: ts.ScriptTarget.ES2023,
  module: ts.ModuleKind.ESNext,
  verbatimModuleSyntax: true,
  isolatedModules: true,
  rewriteRelativeImportExtensions: true,
  inlineSourceMap: true,
};

/** Returns the path of the compiled test/NAME/main.ts. */
export function compiledPath(name) {
  return join(cacheDirectory, "test", name, "main.js");
}

export function compile(name) {
  mkdirSync(cacheDirectory, { recursive: true });
  writeAtomically(join(cacheDirectory, "package.json"), JSON.stringify({ type: "module" }));
  const paths = new Set([join("test", name, "main.ts")]);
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
    writeAtomically(target, ts.transpileModule(text, { compilerOptions, fileName }).outputText);
  }
  return ts
    .preProcessFile(text)
    .importedFiles.map((imported) => imported.fileName)
    .filter((imported) => /^\..*\.(ts|mjs)$/.test(imported))
    .map((imported) => join(dirname(path), imported));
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
