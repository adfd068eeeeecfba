/**
 * Runs the package from bundles. Rolldown is configured to produce the output of esbuild and
 * webpack that breaks packages. `npm run campaign -- runtimes` runs the real bundlers.
 */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "rolldown";
import { expect, onTestFinished, test } from "vitest";
import { spawnSync } from "../support/blocking-spawn.mjs";
import { chunkPath } from "../support/chunks.ts";
import { root } from "../support/root.ts";
import { sized } from "../support/test-size.ts";

const megabytes = sized({ short: "1", long: "80" });
const installedUrl = JSON.stringify(pathToFileURL(chunkPath("engine")).href);

/** Replaces ws's optional add-on as Vite does. */
const emptyBufferUtil = {
  name: "empty-bufferutil",
  resolveId: (id: string) => (id === "bufferutil" ? "\0bufferutil" : undefined),
  load: (id: string) => (id === "\0bufferutil" ? "export default {};" : undefined),
};

test.each([
  {
    name: "an ES module without `require`",
    format: "es",
    define: {},
    reason: "its worker script is missing",
  },
  {
    name: "CommonJS without `import.meta.url`",
    format: "cjs",
    define: { "import.meta.url": "undefined" },
    reason: "its worker script is missing",
  },
  {
    name: "CommonJS with the installed package's `import.meta.url`",
    format: "cjs",
    define: { "import.meta.url": installedUrl },
    reason: "a worker thread failed to start",
  },
] as const)(
  "the engine, client, node and `open` run from $name",
  async ({ format, define, reason }) => {
    // No package can be resolved from this directory.
    const directory = mkdtempSync(join(tmpdir(), "everwrite-bundle-"));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    const file = format === "es" ? "main.mjs" : "main.cjs";
    await build({
      input: join(import.meta.dirname, "app/bundled.mjs"),
      platform: "node",
      logLevel: "silent",
      transform: { define },
      plugins: format === "es" ? [emptyBufferUtil] : [],
      output: {
        dir: directory,
        entryFileNames: file,
        chunkFileNames: `[name]-${file}`,
        format,
        polyfillRequire: false,
      },
    });
    const { status, stdout, stderr } = spawnSync(process.execPath, [file, megabytes], {
      cwd: directory,
      encoding: "utf8",
    });
    expect({ status, stdout }, stderr).toEqual({ status: 0, stdout: '{"threads":false}\n' });
    expect(stderr).toContain(`on the calling thread, because ${reason}`);
  },
);

test("no chunk has a `new Worker` or a WebAssembly path, which Turbopack would follow", () => {
  const directory = join(root, "dist/chunks");
  const followed = /\bnew Worker\(|\.wasm["`]/;
  const isFollowed = (name: string) => followed.test(readFileSync(join(directory, name), "utf8"));
  expect(readdirSync(directory).filter(isFollowed)).toEqual([]);
});
