/** Runs the parts of `bench watch` that have many viewers, at a tiny size. */
import { readdirSync } from "node:fs";
import { expect, test } from "vitest";
import { kvctl, scratch } from "../cli/run-kvctl.ts";
import { root } from "../support/root.ts";
import { isLongRun } from "../support/test-size.ts";

const tiny = "--viewers 3 --seconds 1 --rounds 1 --idle-seconds 1 --warm-up 1".split(" ");

test.for([
  ["viewers", "everwrite-http", [], /^everwrite-http, 3( +[\d.,]+){8}$/m],
  ["reconnect", "everwrite-http", [], /^everwrite-http, 3( +[\d.,]+){8}$/m],
  [
    "viewers",
    "everwrite-consistent-clients",
    ["--hot-keys", "2", "--baseline", root],
    /^everwrite-consistent-clients, 3( +[\d.,]+){9}\nbaseline-consistent-clients, 3 /m,
  ],
  ["viewers-full-rate", "everwrite", [], /^everwrite, 3( +[\d.,]+){8}$/m],
  ["unwatched", "everwrite", [], /^everwrite, 3( +[\d.,]+){5} \([\d.–]+\)$/m],
  ["stream-memory", "everwrite-http", [], /^everwrite-http, 3( +[\d.,-]+){5}$/m],
] as const)(
  "measures %s of %s and removes its data",
  async ([part, store, flags, row], { skip }) => {
    skip(!isLongRun && (store !== "everwrite-http" || part === "stream-memory"));
    const directory = scratch();
    const selection = [part, "--stores", store, "--dir", directory];
    const ran = await kvctl(["bench", "watch", ...selection, ...tiny, ...flags]);
    expect(ran.code, ran.stderr).toBe(0);
    expect(ran.stdout).toMatch(row);
    expect(readdirSync(directory)).toEqual([]);
  },
);
