import { once } from "node:events";
import { createServer } from "node:net";

/**
 * Returns a local address that refuses connections. Obtains the port by starting a server and
 * stopping it again.
 */
export async function closedAddress(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as { port: number };
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}
