/**
 * Tests that `kvctl commit` applies only the previewed plan, even if more membership changes are
 * staged concurrently.
 */
import { expect, test, vi } from "vitest";
import type { Invocation } from "../../bin/cli/command.ts";
import { commitCommand } from "../../bin/commands/commit.ts";

const requests: { readonly name: string; readonly args?: unknown }[] = [];
const plan = { id: "5eed5eed", epoch: 3, changes: [{ kind: "leave", node: 2 }], copies: 7 };

vi.mock("../../bin/cluster/connection.ts", () => ({
  withClient: (_invocation: unknown, use: (client: unknown) => unknown) => use({}),
  sendAdminRequest: (_invocation: unknown, _client: unknown, name: string, args: unknown) => {
    requests.push({ name, args });
    return Promise.resolve(name === "plan" ? plan : { epoch: 4 });
  },
}));

test("commit sends the ID of the previewed plan", async () => {
  const output = { json: true, result: () => Promise.resolve() };
  const invocation = { args: [], options: {}, output } as unknown as Invocation;
  expect(await commitCommand.run(invocation)).toBe(0);
  expect(requests).toMatchObject([{ name: "plan" }, { name: "commit", args: { plan: plan.id } }]);
});
