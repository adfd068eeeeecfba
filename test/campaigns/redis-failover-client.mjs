/**
 * A Redis client with the addresses of all nodes. It keeps one connection to each node and uses them
 * in turn. If a node refuses the connection, or closes it before it replies, the client sends the
 * command to the next node, as ioredis and go-redis do.
 *
 * A node that stops gracefully answers every command that it has started, so that repeat applies
 * once. The campaign's totals would show a second application.
 */
import { RespClient } from "../server/redis/resp-client.mjs";

export class RedisFailoverClient {
  /** The node that the campaign kills. It may have applied an unanswered command, so that call fails. */
  crashedAddress;
  #addresses;
  /** For each address, a promise of the connection, or of undefined if the node refused it. */
  #connections = new Map();
  #callCount = 0;

  constructor(addresses) {
    this.#addresses = addresses;
  }

  /** Resolves with the reply. Rejects with the cluster's error code. */
  async call(...command) {
    const first = this.#callCount++;
    for (let attempt = 0; attempt < this.#addresses.length; attempt++) {
      const address = this.#addresses[(first + attempt) % this.#addresses.length];
      const connection = await this.#connect(address);
      if (connection === undefined) continue;
      const reply = await connection.call(...command);
      if (reply !== undefined) return resultOf(reply);
      if (address === this.crashedAddress)
        throw errorOf(`no reply from ${address}`, { code: "CONNECTION_LOST", applied: "maybe" });
    }
    throw errorOf("no node replied", { code: "CONNECTION_LOST" });
  }

  async close() {
    for (const connecting of this.#connections.values()) await (await connecting)?.close();
  }

  #connect(address) {
    const reuseOrOpen = (open) =>
      open?.isClosed === false ? open : RespClient.connect(`redis://${address}`).catch(() => {});
    const connecting = Promise.resolve(this.#connections.get(address)).then(reuseOrOpen);
    this.#connections.set(address, connecting);
    return connecting;
  }
}

function resultOf(reply) {
  if (reply?.type !== "-") return reply;
  const [, code, applied] = /^\S+ (\S+)(?: applied=(\w+))?/.exec(reply.text) ?? [];
  throw errorOf(reply.text, { code, applied });
}

function errorOf(message, fields) {
  return Object.assign(new Error(message), fields);
}
