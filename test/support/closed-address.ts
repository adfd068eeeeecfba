import { once } from "node:events";
import { connect, createServer } from "node:net";

/**
 * Returns the address of a server that this test started and stopped, so connections are refused.
 * One accepted connection stays open until the process exits. While that connection uses the port,
 * the kernel does not assign the port to another test's server.
 */
export async function closedAddress(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as { port: number };
  const client = connect(port, "127.0.0.1");
  const [accepted] = await once(server, "connection");
  for (const socket of [client, accepted]) socket.unref();
  server.close();
  return `127.0.0.1:${port}`;
}
