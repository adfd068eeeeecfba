/**
 * Unit tests run from the TypeScript sources. Tests that need threads or child processes use the
 * built package, which the global setup rebuilds.
 */
import { availableParallelism } from "node:os";
import { fileURLToPath } from "node:url";
import { defineConfig, type Plugin } from "vitest/config";
import { BaseSequencer, type TestSpecification } from "vitest/node";

/** Test files that spawn programs. Each runs in its own process. */
const system = ["test/**/*.system.test.ts"];
/**
 * Test files that need their own process, because they fake time, mock modules or measure the
 * process. The remaining files share worker processes, which load the sources only once.
 */
const isolated = ["test/**/*.isolated.test.ts", "test/simulator/sim.test.ts"];

/**
 * Matches test files that wait for real clusters or child processes. They start early, so that
 * other tests run during the waits and no long file runs alone at the end.
 */
const slow =
  /\/test\/(cli|compat|console|docs|leaks|nemesis|package|process-state|runtimes|server|client\/types|engine\/(kill|power-cut))\b/;

class SlowFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files);
    return sorted.sort((a, b) => rankOf(a) - rankOf(b));
  }
}

/**
 * Returns a test file's position in the run order, lowest first. Files that need their own process
 * run first, because Vitest reuses a worker only if the files that share it are consecutive.
 */
function rankOf({ moduleId, project }: TestSpecification): number {
  return (project.config.isolate ? 0 : 2) + (slow.test(moduleId) ? 0 : 1);
}

/**
 * Vitest compiles every use of an import to a getter call, which is slow in hot loops. This plugin
 * replaces the getters with values once the module has loaded. The plugin skips modules with
 * `export let`. It also skips any re-export that is still undefined because of an import cycle.
 */
const plainExports: Plugin = {
  name: "plain-exports",
  enforce: "post",
  transform(code, id) {
    if (!id.endsWith(".ts") || /^export let /m.test(code)) return undefined;
    const footer = `
      for (const [name, value] of Object.entries(__vite_ssr_exports__)) {
        if (value === undefined) continue;
        Object.defineProperty(__vite_ssr_exports__, name, { value, writable: true });
      }
      // V8 moves an object out of dictionary mode when it is used as a prototype.
      for (const _ in Object.create(__vite_ssr_exports__)) break;`;
    return { code: code + footer, map: null };
  },
};

/** Makes the engine class report its instances to the leak check, without a hook in the product. */
const trackEngines: Plugin = {
  name: "track-engines",
  transform(code, id) {
    if (!id.endsWith("/native-free-engine/engine.ts")) return undefined;
    const footer = `
      import { trackEngines } from "../test/support/leaks.ts";
      LsmEngine = trackEngines(LsmEngine);`;
    return { code: code + footer, map: null };
  },
};

/** Makes a project use the root's worker limit, which `--maxWorkers` can override. */
const rootWorkerLimit = { maxWorkers: 0 };

export default defineConfig({
  root: fileURLToPath(new URL("..", import.meta.url)),
  plugins: [trackEngines, plainExports],
  test: {
    globalSetup: ["test/support/build-first.ts"],
    setupFiles: ["test/support/setup.ts"],
    pool: "forks",
    // Use up to two workers per core, because many tests mostly wait for child processes.
    maxWorkers: Math.min(4, availableParallelism() * 2),
    // Timeouts only catch hangs. They allow for a machine that is five times slower than usual.
    testTimeout: 300_000,
    hookTimeout: 300_000,
    dangerouslyIgnoreUnhandledErrors: false,
    // Compiles each source file once for all projects and for later runs.
    experimental: { fsModuleCache: true },
    sequence: { sequencer: SlowFirst },
    projects: [
      {
        extends: true,
        test: { name: "system", include: system, ...rootWorkerLimit },
      },
      {
        extends: true,
        test: { name: "isolated", include: isolated, ...rootWorkerLimit },
      },
      {
        extends: true,
        test: {
          name: "shared",
          include: ["test/**/*.test.ts"],
          exclude: [...system, ...isolated],
          isolate: false,
          ...rootWorkerLimit,
        },
      },
    ],
  },
});
