/** Runs before each test file. */
import { expect } from "vitest";
// Imported, so that a shared worker registers the equality tester only once.
import "./byte-equality.ts";

// Node 20 parses this bundle at every process start. Only isolated tests that run npm need it.
const runsNpm = /\/(package|mixed-versions|lock)\.test\.ts$/.test(expect.getState().testPath ?? "");
if (!runsNpm) process.env["NODE_EXTRA_CA_CERTS"] = "";
