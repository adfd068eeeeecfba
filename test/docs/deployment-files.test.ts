/** Checks the settings of the deployment files and the workflow that no local run exercises. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse, parseAllDocuments } from "yaml";
import { root } from "../support/root.ts";

const read = (path: string): string => readFileSync(join(root, path), "utf8");
const pod = parseAllDocuments(read("examples/deploy/statefulset.yaml"))
  .map((document) => document.toJS())
  .find(({ kind }) => kind === "StatefulSet").spec.template.spec;
const [{ lifecycle, resources }] = pod.containers;

test("a terminating pod serves while its endpoint is removed, and has time left to stop", () => {
  const [program, seconds] = lifecycle.preStop.exec.command;
  expect(program).toBe("sleep");
  expect(Number(seconds)).toBeGreaterThanOrEqual(5);
  expect(Number(seconds)).toBeLessThan(pod.terminationGracePeriodSeconds / 2);
});

test("every container has a memory limit, and a pod requests all of it", () => {
  expect(resources.limits.memory).toMatch(/^\d/);
  expect(resources.requests.memory).toBe(resources.limits.memory);
  const { services } = parse(read("examples/deploy/compose.yaml"), { merge: true });
  for (const service of Object.values(services)) expect(service).toHaveProperty("mem_limit");
});

test("the workflow and the image use the Node version that the package requires", () => {
  const { steps } = parse(read(".github/workflows/test.yml")).jobs.test;
  const setup = steps.find(({ uses }: { uses?: string }) => uses?.startsWith("actions/setup-node"));
  const [, image] = /^FROM node:(\d+)/m.exec(read("examples/deploy/Dockerfile"))!;
  const { engines } = JSON.parse(read("package.json"));
  expect(`>=${setup.with["node-version"]}`).toBe(engines.node);
  expect(`>=${image}`).toBe(engines.node);
});
