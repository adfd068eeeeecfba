/**
 * Records the hashes of a build's inputs and outputs, so that an identical build can be skipped.
 * Modification times would miss a deleted or renamed source, and a build that stopped halfway.
 */
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";

/** npm rewrites node_modules/.package-lock.json whenever it changes the installed packages. */
const inputPaths = [
  ...["src", "native-free-engine", "bin", "bench"],
  ...["package.json", "tsconfig.json", "node_modules/.package-lock.json"],
];
/** The benchmarks write to these folders of bench/. */
const ignoredFolders = ["node_modules", "results"].map((name) => join("bench", name));
const stampPath = join("dist", "build-stamp");

export class BuildStamp {
  #root;
  #inputsHash;

  /** Construct the stamp before building, so that a source edited during the build counts as new. */
  constructor(root) {
    this.#root = root;
    this.#inputsHash = this.#hash(inputPaths.flatMap((path) => this.#listFiles(path)));
  }

  /** Differs between builds of different inputs. */
  get buildId() {
    return this.#inputsHash.slice(0, 8);
  }

  /** Whether dist/ holds exactly what a build of the current inputs wrote. */
  isCurrent() {
    const path = join(this.#root, stampPath);
    return existsSync(path) && readFileSync(path, "utf8") === this.#text();
  }

  write() {
    writeFileSync(join(this.#root, stampPath), this.#text());
  }

  #text() {
    const outputs = this.#listFiles("dist").filter((path) => this.#isOutput(path));
    return `${this.#inputsHash} ${this.#hash(outputs)}\n`;
  }

  /** Excludes the files of tsc, except a declaration without a source, which the build must delete. */
  #isOutput(path) {
    if (!path.endsWith(".d.ts")) return path !== stampPath && !path.endsWith(".tsbuildinfo");
    return !existsSync(join(this.#root, relative("dist", path).replace(/\.d\.ts$/, ".ts")));
  }

  #listFiles(path) {
    const stats = statSync(join(this.#root, path), { throwIfNoEntry: false });
    if (stats === undefined || ignoredFolders.includes(path)) return [];
    if (!stats.isDirectory()) return [path];
    const names = readdirSync(join(this.#root, path)).sort();
    return names.flatMap((name) => this.#listFiles(join(path, name)));
  }

  #hash(paths) {
    const hash = createHash("sha256");
    for (const path of paths) {
      const bytes = readFileSync(join(this.#root, path));
      hash.update(`${path}\0${bytes.length}\0`).update(bytes);
    }
    return hash.digest("hex");
  }
}
