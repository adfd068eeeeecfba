/** Writes whose caller has given up before the node reads them. */
import { once } from "node:events";
import { afterAll, expect, test } from "vitest";
import { NodeFixture } from "../node-fixture.ts";
import { requestHead, sendRaw } from "./http-client.ts";

const fixture = new NodeFixture();
afterAll(() => fixture.close());

test("a PUT or DELETE that arrives with the close of its connection changes nothing", async () => {
  const node = await fixture.start("node", { n: 1 });
  const client = await node.client({ valueEncoding: "utf8" });
  try {
    await client.set("k", "later");
    for (const line of ["PUT /v1/kv/k", "PUT /v1/kv/k?blind=true", "DELETE /v1/kv/k"]) {
      const { socket, closed } = sendRaw(node, "");
      await once(socket, "connect");
      // The node shares this event loop, so both the request and the close are queued when it reads.
      socket.end(`${requestHead(line, "Content-Length: 3")}old`);
      await closed;
      // A later write of another key is durable only after the abandoned one would have been.
      await client.set("barrier", line);
      expect((await client.get("k")).values, line).toEqual(["later"]);
    }
  } finally {
    await client.close();
  }
});
