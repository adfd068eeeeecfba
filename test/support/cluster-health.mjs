import { waitFor } from "./wait-for.mjs";

/**
 * Waits until every node sees all others as live, with no transfer or rebuild. Unlike
 * `kvctl status --wait`, it does not wait for anti-entropy, so the next fault meets stale replicas.
 */
export function waitUntilHealthy(connect, addresses, wait = {}) {
  const isHealthy = async (address) => {
    const client = await connect(address, { routing: "any" });
    const { nodes, transfers, rebuilding } = await client
      .admin("status")
      .finally(() => client.close());
    const live = nodes.filter(({ live }) => live).length;
    return live === addresses.length && nodes.length === live && transfers + rebuilding === 0;
  };
  let lastError = "none";
  const onError = (error) => {
    lastError = error.message;
  };
  return waitFor(
    () => `a healthy cluster; last error: ${lastError}`,
    async () => (await Promise.all(addresses.map(isHealthy)).catch(onError))?.every(Boolean),
    { intervalMs: 250, ...wait },
  );
}
