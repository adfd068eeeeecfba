/** The entries of the exemption table that let a call fail, be degraded or be slow. */
import type { Exemption } from "./exemptions.ts";
import type { Failure } from "./progress.ts";

export const progressExemptions = {
  "full-disk": {
    page: "guarantees.md",
    sentence: "Below the reserve, puts fail with `DISK_FULL` until 1.5 times the reserve is free.",
    applies: ({ code, message }: Failure): boolean => `${code} ${message}`.includes("DISK_FULL"),
  },
} satisfies Record<string, Exemption>;
