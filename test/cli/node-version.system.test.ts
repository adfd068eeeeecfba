import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { cachedNode, olderNodeMajors, runProgram } from "../support/nodes.mjs";
import { root } from "../support/root.ts";

const { engines } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
const requiredMajor = engines.node.replace(">=", "");

test.for<string>(olderNodeMajors)(
  "kvctl on Node %s fails with one line that names the required version",
  async (major, { skip }) => {
    const node = cachedNode(major);
    skip(process.env.CI !== "true" && !existsSync(node), "run `npm run install-nodes`");
    const { code, output } = await runProgram(node, [join(root, "dist/bin/kvctl.js"), "--help"]);
    expect(code).toBe(1);
    expect(output.replace(/\.\d+\.\d+/, "")).toBe(
      `error: kvctl requires Node ${requiredMajor} or later, but this is Node ${major}; upgrade Node\n`,
    );
  },
);
