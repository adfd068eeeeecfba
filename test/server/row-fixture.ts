/** A cluster in which one partition key of `chat@rows` has its owner, and another has lost it. */
import { startCluster, waitUntilSettled } from "./cluster-fixture.ts";
import type { NodeFixture } from "./node-fixture.ts";

/**
 * Starts two nodes with n = 1, writes the row "1" of two partition keys, and stops the second node.
 * `kept` is the prefix of the rows on the running node, and `lost` that of the others.
 */
export async function startWithOneNodeDown(fixture: NodeFixture) {
  const quorums = { n: 1, r: 1, w: 1 };
  const [node, other] = await startCluster(fixture, [quorums, quorums]);
  await using client = await node.client();
  const prefixOf = async (owner: number): Promise<string> => {
    for (let i = 0; ; i++) {
      const key = Buffer.from(`channel:${i}/1`);
      const args = { bucket: "chat@rows", key: key.toString("hex") };
      if ((await client.admin("locate", args)).owners[0].id !== owner) continue;
      await client.bucket("chat@rows").set(key, "first", { strict: true });
      return `channel:${i}/`;
    }
  };
  const [kept, lost] = [await prefixOf(node.id), await prefixOf(other.id)];
  // If the second node was slow, the first can hold a hint with its row.
  await waitUntilSettled([node, other], { condition: ({ hintsPending }) => hintsPending === 0 });
  await other.close();
  return { node, kept, lost };
}
