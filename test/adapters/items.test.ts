/** The listings that both adapters share. */
import { afterAll, expect, test } from "vitest";
import { Backend } from "../../src/adapters/backend.ts";
import { Items } from "../../src/adapters/items.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { startWithOneNodeDown } from "../server/row-fixture.ts";

const fixture = new NodeFixture();
afterAll(() => fixture.close());

test("a listing of rows fails instead of being degraded", async () => {
  const { node, kept, lost } = await startWithOneNodeDown(fixture);
  const client = await fixture.connect(node);
  const location = Object.assign(client.bucket("chat@rows"), { client });
  const items = new Items(new Backend({ location }));
  expect(await items.keys(kept)).toEqual([`${kept}1`]);
  const failure = { code: "QUORUM_UNAVAILABLE", message: expect.stringContaining("lack items") };
  await expect(items.keys(lost)).rejects.toMatchObject(failure);
  await expect(items.scan(lost).next()).rejects.toMatchObject(failure);
});
