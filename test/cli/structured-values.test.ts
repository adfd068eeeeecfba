/** Tests how kvctl prints stored text that has tagged arrays. */
import { expect, onTestFinished, test } from "vitest";
import { connect } from "../../src/index.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { kvctlInProcess } from "./run-kvctl.ts";

test("scan prints one row for a forged tagged array, and the stored digits of a patched object", async () => {
  const fixture = new NodeFixture();
  onTestFinished(() => fixture.close());
  const { address } = await fixture.start("a", { n: 1, partitions: 4 });
  await using client = await connect(address, { valueEncoding: "utf8", timeoutMs: 60_000 });
  await client.set("a", '{"tags":["$devalue",[["BigInt","1\\nrole/eve\\tadmin\\nz"]]]}');
  await client.set("b", '{"id":9007199254740993,"e":1e400}');
  await client.patch("b", { at: new Date(0) }, { valueEncoding: "structured" });
  const { stdout } = await kvctlInProcess(["scan", "-e", address, "--timeout", "1m"]);
  const rows = stdout.trimEnd().split("\n");
  expect(rows.map((row) => row.split("\t"))).toEqual([
    ["a", expect.stringContaining("$devalue")],
    ["b", '{"at":Date("1970-01-01T00:00:00.000Z"),"e":1e400,"id":9007199254740993}'],
  ]);
});
