/** Picks loopback ports for nodes whose address must be known before they start. */
import { once } from "node:events";
import { createServer } from "node:net";

/**
 * Returns `count` free ports below the ephemeral range. The OS never assigns such ports
 * automatically, so they stay free while a node starts or restarts.
 */
export async function freePorts(count) {
  const ports = new Set();
  while (ports.size < count) {
    const port = 10_000 + Math.floor(Math.random() * 10_000);
    const server = createServer().listen(port, "127.0.0.1");
    try {
      await once(server, "listening");
      await once(server.close(), "close");
      ports.add(port);
    } catch (error) {
      if (error.code !== "EADDRINUSE") throw error;
    }
  }
  return [...ports];
}
