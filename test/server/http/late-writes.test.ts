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
  vi.spyOn(PauseDetector.prototype, "httpBacklogAgeMs").mockReturnValue(50_000);
  for (const line of ["PUT /v1/kv/written", "DELETE /v1/kv/written", "PUT /v1/kv/deleted"])
    expect((await send(node, `${line}?timeoutMs=20000`)).outcome, line).toBe("503 NOT_READY");
  expect((await send(node, "GET /v1/kv/written")).text).toBe("later");
  expect((await send(node, "GET /v1/kv/deleted")).status).toBe(404);
  expect((await send(node, "PUT /v1/kv/unwritten?timeoutMs=20000")).status).toBe(204);
});

test("an HTTP write may have been queued until the node has run for 2 s after a pause", () => {
  vi.spyOn(performance, "now").mockReturnValue(0);
  const pauses = new PauseDetector();
  pauses.stop();
  // The node is paused from 0 to 3,000 ms, and from 4,000 to 5,000 ms.
  const times = [3_000, 3_500, 4_000, 5_000, 5_500, 6_000, 6_500, 7_000, 7_500];
  const ages = times.map((now) => pauses.httpBacklogAgeMs(now));
  expect(ages).toEqual([3_000, 3_500, 4_000, 5_000, 5_500, 6_000, 2_500, 3_000, 0]);
});
