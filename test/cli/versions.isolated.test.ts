/** Tests the text of `kvctl versions`. */
import { expect, test, vi } from "vitest";
import type { Invocation } from "../../bin/cli/command.ts";
import { versionsCommand } from "../../bin/commands/versions.ts";

vi.mock("../../bin/cluster/connection.ts", () => ({
  adminKeyArguments: () => ({}),
  printAdminReply: (_invocation: unknown, _name: string, format: (reply: object) => string) =>
    format({ partition: 3, owners: [2], replicas: [{ node: 2, isOwner: true, failure: "EIO" }] }),
}));

test("a replica that cannot read the key is listed with its error", async () => {
  expect(await versionsCommand.run({} as Invocation)).toContain("node 2  read failed: EIO\n");
});
