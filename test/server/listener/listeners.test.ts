/** A listener of another protocol, built from a plain TCP server. */
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { Authenticator } from "../../../src/server/auth/authenticator.ts";
import { Listeners } from "../../../src/server/listener/listeners.ts";
import { Port, type PortOptions } from "../../../src/server/listener/port.ts";
import { silentLog } from "../../../src/server/logging/log.ts";

test("a TCP listener gets the bind policy, and is drained and closed with the node", async () => {
  const auth = new Authenticator({}, { log: silentLog, now: Date.now });
  onTestFinished(() => auth.files.close());
  const listeners = new Listeners({ insecure: false }, auth, silentLog);
  const refused = listeners.start({ host: "0.0.0.0", port: 0 }, () => expect.unreachable());
  await expect(refused).rejects.toMatchObject({ code: "INSECURE_BIND" });

  const echo = async (options: PortOptions) => {
    const port = new Port(
      createServer((socket) => socket.pipe(socket)),
      options,
    );
    return { address: await port.listen(), setTls() {}, drain: vi.fn(), close: () => port.close() };
  };
  const { address, drain } = await listeners.start({ host: "127.0.0.1", port: 0 }, echo);
  const client = connect(address);
  client.write("ping");
  expect(String(await once(client, "data"))).toBe("ping");
  listeners.drain();
  expect(drain).toHaveBeenCalledOnce();
  // The port itself closes a connection that has not authenticated.
  await Promise.all([listeners.close(), once(client, "close")]);
});
