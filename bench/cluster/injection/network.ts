/** The proxies and links of one cluster on loopback. Needs Linux. */
import { Xorshift32 } from "../../lib/keys.ts";
import { procSourceResolver } from "./connection-source.ts";
import { clientHostId, type HostId, LinkTable } from "./links.ts";
import { NodeProxy } from "./proxy.ts";

const host = "127.0.0.1";

export class LoopbackNetwork {
  readonly links = new LinkTable();
  /** Add a process as soon as it is spawned, or its connections count as those of a client. */
  readonly pids = new Map<HostId, number>();
  readonly #proxies: NodeProxy[] = [];

  /**
   * Opens a proxy for a port of the host, and returns the proxy's address. `clientsOnly` saves the
   * search for each connection's source, which takes milliseconds.
   */
  async addProxy(hostId: HostId, port: number, { clientsOnly = false } = {}): Promise<string> {
    const proxy = await NodeProxy.open({
      hostId,
      host,
      target: { host, port },
      links: this.links,
      random: new Xorshift32(hostId),
      resolveSource: clientsOnly ? () => clientHostId : procSourceResolver(() => this.pids),
    });
    this.#proxies.push(proxy);
    return proxy.address;
  }

  close(): void {
    for (const proxy of this.#proxies) proxy.close();
  }
}
