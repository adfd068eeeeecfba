import { expect, test } from "vitest";
import { describeVersions } from "../../../src/core/admin/describe.ts";
import { replicasOf, synchronize } from "../harness/key-replica.ts";

test("a value shows the expiry time that a concurrent expire has given it", () => {
  const { replicas } = replicasOf(2);
  const [a, b] = replicas;
  a.write("old", "overwrite", 1_000);
  synchronize(replicas);
  a.expire(0);
  b.update("new");
  synchronize(replicas);
  expect(describeVersions(a.versions).siblings).toMatchObject([
    { role: "ttl", expiresAt: 0 },
    { bytes: 3, expiresAt: 0 },
  ]);
});

test("the fields of a patched object show the expiry time of the whole object", () => {
  const { replicas, epoch } = replicasOf(2);
  const [a, b] = replicas;
  a.patch({ a: 1 }, { initialTtlMs: 1_000 });
  b.patch({ b: 1 });
  synchronize(replicas);
  const expiresAt = epoch + 1_001;
  expect(describeVersions(a.versions).siblings).toMatchObject([{ expiresAt }, { expiresAt }]);
});
