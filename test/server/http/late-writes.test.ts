/** Writes that wait in the socket of a paused node for longer than their timeout. */
import { afterAll, afterEach, expect, test, vi } from "vitest";
import { PauseDetector } from "../../../src/server/requests/request-age.ts";
import { NodeFixture } from "../node-fixture.ts";
import { send } from "./http-client.ts";

const fixture = new NodeFixture();
afterAll(() => fixture.close());
afterEach(() => vi.restoreAllMocks());

test("a write that waited past its timeout undoes neither a later PUT nor a later DELETE", async () => {
  const node = await fixture.start("paused", { n: 1 });
  await send(node, "PUT /v1/kv/written", { body: "later" });
  await send(node, "DELETE /v1/kv/deleted");
  vi.spyOn(PauseDetector.prototype, "backlogAgeMs").mockReturnValue(50_000);
  for (const line of ["PUT /v1/kv/written", "DELETE /v1/kv/written", "PUT /v1/kv/deleted"])
    expect((await send(node, `${line}?timeoutMs=20000`)).outcome, line).toBe("503 NOT_READY");
  expect((await send(node, "GET /v1/kv/written")).text).toBe("later");
  expect((await send(node, "GET /v1/kv/deleted")).status).toBe(404);
  expect((await send(node, "PUT /v1/kv/unwritten?timeoutMs=20000")).status).toBe(204);
});
