/** Checks the manual's links and paths, and runs its examples against the built package. */
import { execFile } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type NodeConfig, type RunningNode, startNode } from "../../src/index.ts";
import { cachedNode, oldestSupportedVersion } from "../support/nodes.mjs";
import { timeouts } from "../support/timeouts.mjs";
import { kvctl } from "./cli.mjs";
import { anchor } from "./markdown.mjs";

const root = join(import.meta.dirname, "../..");
const docs = readdirSync(join(root, "docs"), { recursive: true, encoding: "utf8" });
const pages = [
  ...readdirSync(root),
  "examples/README.md",
  ...docs.map((name) => join("docs", name)),
].filter((path) => path.endsWith(".md"));
const read = (page: string) => readFileSync(join(root, page), "utf8");
const proseOf = (page: string) => read(page).replace(/^```.*?^```/gms, "");

function linkResolves(page: string, link: string): boolean {
  const [path, fragment] = link.split("#");
  const target = path ? join(dirname(page), path) : page;
  if (!existsSync(join(root, target))) return false;
  const headings = () => proseOf(target).match(/(?<=^#+ ).+/gm) ?? [];
  return fragment === undefined || headings().map(anchor).includes(fragment);
}

test.each(pages)("links in %s resolve", (page) => {
  const links = proseOf(page).match(/(?<=\]\()(?!https?:)[^\s)]+(?=\))/g) ?? [];
  expect(links.filter((link) => !linkResolves(page, link))).toEqual([]);
});

/** Matches a repository path in prose or in a code block, excluding a trailing full stop. */
const repositoryPath =
  /(?<![\w./-])(?:src|bin|bench|test|docs|examples|native-free-engine)\/[\w./-]*\w/g;

test.each(pages)("repository paths in %s exist", (page) => {
  const named = read(page).match(repositoryPath) ?? [];
  const paths = named.filter((path) => !path.includes("node_modules"));
  expect(paths.filter((path) => !existsSync(join(root, path)))).toEqual([]);
});

describe("JavaScript examples", () => {
  // Skip the API reference pages, because their examples may be fragments that cannot run.
  const guides = pages.filter((page) => !page.includes("api-"));
  const examples = guides.flatMap((page) =>
    (read(page).match(/(?<=^```js\n).*?(?=^```)/gms) ?? []).map((source, index) => ({
      name: `${page} #${index + 1}`,
      source,
    })),
  );
  // Run the examples on the oldest supported Node if `npm run install-nodes` has installed it. In
  // CI, that version must be installed.
  const oldest = cachedNode(oldestSupportedVersion);
  const binary = process.env["CI"] || existsSync(oldest) ? oldest : process.execPath;
  const plainNodes: RunningNode[] = [];
  const tlsNodes: RunningNode[] = [];
  let directory = "";
  let certs = "";

  async function startCluster(nodes: RunningNode[], settings: Partial<NodeConfig>) {
    while (nodes.length < 3) {
      const data = mkdtempSync(join(directory, "node-"));
      const seeds = nodes.map(({ address }) => address);
      nodes.push(
        await startNode({ ...settings, data, listen: "127.0.0.1:0", join: seeds, partitions: 8 }),
      );
    }
  }

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), "everwrite-docs-"));
    mkdirSync(join(directory, "node_modules"));
    symlinkSync(root, join(directory, "node_modules/everwrite"), "junction");
    certs = join(directory, "certs");
    kvctl("cert", "create-ca", "--dir", certs);
    kvctl("cert", "create-node", "127.0.0.1", "--dir", certs);
    kvctl("cert", "create-client", "ada", "--role", "admin", "--dir", certs);
    await startCluster(plainNodes, {});
    await startCluster(tlsNodes, {
      tlsCert: join(certs, "node.crt"),
      tlsKey: join(certs, "node.key"),
      tlsCa: join(certs, "ca.crt"),
    });
  });

  afterAll(async () => {
    await Promise.all([...plainNodes, ...tlsNodes].map((node) => node.close()));
    rmSync(directory, { recursive: true, force: true });
  });

  test.each(examples)("$name prints its documented output", async ({ source }) => {
    const nodes = source.includes("tls:") ? tlsNodes : plainNodes;
    const address = /127\.0\.0\.1:740([0-2])/g;
    expect(source.replace(address, ""), "use 127.0.0.1:7400 to 7402").not.toMatch(/:\d{4,5}\b/);
    const cwd = mkdtempSync(join(directory, "example-"));
    symlinkSync(certs, join(cwd, "certs"), "junction");
    writeFileSync(
      join(cwd, "app.mjs"),
      source.replace(address, (_, index) => `${nodes[index]?.address}`),
    );
    const { stdout } = await promisify(execFile)(binary, ["app.mjs"], {
      cwd,
      env: {},
      timeout: timeouts.waitMs,
    });
    expect(stdout.match(/.+/g)).toEqual(source.match(/(?<=\/\/ => ).+/g));
  });
});
