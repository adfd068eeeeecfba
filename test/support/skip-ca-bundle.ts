/** Node 20 parses NODE_EXTRA_CA_CERTS at every process start. Only tests that run npm need it. */
import { expect } from "vitest";

const runsNpm = /\/(package|mixed-versions)\.test\.ts$/.test(expect.getState().testPath ?? "");
if (!runsNpm) process.env["NODE_EXTRA_CA_CERTS"] = "";
