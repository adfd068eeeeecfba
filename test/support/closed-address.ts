import { once } from "node:events";
import { createServer } from "node:net";

/** The address of a server that this test started and stopped, so connections are refused. */
export async function closedAddress(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as { port: number };
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}
