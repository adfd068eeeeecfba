/**
 * Unit tests run from the TypeScript sources. Tests that need threads or child processes use the
 * built package, which the global setup rebuilds.
 */
import { availableParallelism } from "node:os";
import { fileURLToPath } from "node:url";
import { defineConfig } from "vitest/config";
import { BaseSequencer, type TestSpecification } from "vitest/node";

/**
 * Files that need their own process, because they measure it, change it or mock modules. All other
 * files share worker processes, which load and compile the sources only once.
 */
const isolated = [
  "test/*.test.ts",
  "test/{bench,crash,fuzz,mutants,nemesis}/**/*.test.ts",
  "test/**/{commit,data-directory,hash,mixed-versions,determinism-guard}.test.ts",
  "test/**/{adversary-f*,fairness,level-process,lock,threads}.test.ts",
];

/** These files wait for real clusters. Starting them early overlaps the waits with other tests. */
const slow = /\/test\/(cli|compat|nemesis|package|server)\b/;

class SlowFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files);
    return sorted.sort((a, b) => rankOf(a) - rankOf(b));
  }
}

/** Isolated files run first, because a worker is reused only by consecutive shared files. */
function rankOf({ moduleId, project }: TestSpecification): number {
  return (project.config.isolate ? 0 : 2) + (slow.test(moduleId) ? 0 : 1);
}

export default defineConfig({
  root: fileURLToPath(new URL("..", import.meta.url)),
  test: {
    globalSetup: ["test/support/build-first.ts"],
    pool: "forks",
    // More workers than cores: many tests wait for processes of their own.
    maxWorkers: Math.min(4, availableParallelism() * 2),
    // Timeouts only catch hangs. They allow for a machine that is five times slower than usual.
    testTimeout: 300_000,
    hookTimeout: 300_000,
    dangerouslyIgnoreUnhandledErrors: false,
    sequence: { sequencer: SlowFirst },
    projects: [
      { extends: true, test: { name: "alone", include: isolated } },
      {
        extends: true,
        test: {
          name: "shared",
          include: ["test/**/*.test.ts"],
          exclude: isolated,
          isolate: false,
          // Node 20 parses this bundle at every process start. Tests that run npm need it and are isolated.
          env: { NODE_EXTRA_CA_CERTS: "" },
        },
      },
    ],
  },
});
