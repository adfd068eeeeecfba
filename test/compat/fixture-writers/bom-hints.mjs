/** Writes hints whose bucket name or key starts with U+FEFF, which a text decoder can drop. */
import { waitFor } from "../../support/wait-for.mjs";
import { waitForConvergence } from "../build.mjs";
import { startFixtureNode, withClient } from "./nodes.mjs";

const bom = "\ufeff";

/**
 * Leaves hints on node 1 for node 2. Each has a counterpart without U+FEFF and with another value.
 * Releases before 0.3.0 deliver the hint of the key "sent" to the bucket without U+FEFF, and then
 * fail to delete it. Their fixtures have that hint and the misplaced copy.
 */
export async function writeBomHints(library) {
  const start = (id, membership) =>
    startFixtureNode(library, "bom-hints", id, { n: 2, r: 1, w: 1, partitions: 4, ...membership });
  const first = await start(1);
  let second = await start(2, { join: [first.address] });
  await withClient(library, first, async (client) => {
    const stopSecond = async () => {
      await second.close();
      await waitFor("node 2 to be down", async () => !(await client.admin("status")).nodes[1].live);
    };
    await waitForConvergence(client);
    for (const key of ["sent", "pending"])
      await client.bucket("orders").put(key, "plain", { w: 2 });
    await client.put("key", "plain", { w: 2 });
    await waitForConvergence(client);

    await stopSecond();
    await client.bucket(`${bom}orders`).put("sent", "marked");
    second = await start(2);
    await withClient(library, second, (direct) =>
      waitFor(
        "the hint to arrive",
        async () => (await direct.admin("stats")).sent["hints-reply"] > 0,
      ),
    );

    await stopSecond();
    await client.bucket(`${bom}orders`).put("pending", "marked");
    await client.put(`${bom}key`, "marked");
    await waitFor("the hints", async () => (await client.admin("status")).hintsPending >= 2);
  });
  await first.close();
}
