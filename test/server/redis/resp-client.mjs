/** A Redis client for tests that keeps the type of each reply. Strings are binary strings. */
import { once } from "node:events";
import { connect } from "node:net";
import { connect as connectTls } from "node:tls";

export function encodeCommand(argv) {
  return `*${argv.length}\r\n${argv.map((one) => `$${`${one}`.length}\r\n${one}\r\n`).join("")}`;
}

/**
 * A bulk string is a string, a safe integer is a number, an array is an array and `$-1` is null. A map,
 * a set or a push is `{ type, items }`, and any other reply is `{ type, text }` with RESP's type byte.
 */
export class RespClient {
  #input = "";
  #at = 0;
  /** The rest of an incomplete bulk string. Parsing before it arrives would copy the input for each chunk. */
  #missingBytes = 0;
  #waiters = [];
  #replies = [];
  isClosed = false;

  static async connect(url, tls = {}) {
    const { protocol, hostname: host, port } = new URL(url);
    const isTls = protocol === "rediss:";
    const socket = (isTls ? connectTls : connect)({ host, port: Number(port), ...tls });
    await once(socket, isTls ? "secureConnect" : "connect");
    return new RespClient(socket.setNoDelay());
  }

  constructor(socket) {
    this.socket = socket;
    socket.setEncoding("latin1").on("error", () => {});
    socket.on("data", (text) => this.#receive(text));
    this.closed = new Promise((resolve) => socket.on("close", resolve)).then(() => {
      this.isClosed = true;
      for (const resolve of this.#waiters.splice(0)) resolve(undefined);
    });
  }

  call(...argv) {
    this.write(encodeCommand(argv));
    return this.read();
  }

  write(text) {
    this.socket.write(text, "latin1");
  }

  /** Resolves with the next reply, or with undefined if the connection closes first. */
  async read() {
    if (this.#replies.length > 0 || this.isClosed) return this.#replies.shift();
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  close() {
    this.socket.destroy();
    return this.closed;
  }

  #receive(text) {
    this.#input += text;
    this.#missingBytes -= text.length;
    if (this.#missingBytes > 0) return;
    for (;;) {
      const start = this.#at;
      const reply = this.#parse();
      if (reply === undefined) {
        this.#input = this.#input.slice(start);
        this.#at = 0;
        return;
      }
      if (this.#waiters.length > 0) this.#waiters.shift()(reply);
      else this.#replies.push(reply);
    }
  }

  #parse() {
    const end = this.#input.indexOf("\r\n", this.#at);
    if (end === -1) return undefined;
    const type = this.#input[this.#at];
    const text = this.#input.slice(this.#at + 1, end);
    const number = Number(text);
    this.#at = end + 2;
    if (type === ":" && Number.isSafeInteger(number)) return number;
    if (type === "$" && number === -1) return null;
    if (type === "$" || type === "=") {
      this.#missingBytes = this.#at + number + 2 - this.#input.length;
      if (this.#missingBytes > 0) return undefined;
      this.#at += number + 2;
      const bulk = this.#input.slice(end + 2, this.#at - 2);
      return type === "$" ? bulk : { type, text: bulk };
    }
    if (!"*%~>".includes(type) || number === -1) return { type, text };
    const items = [];
    while (items.length < (type === "%" ? 2 * number : number)) {
      const item = this.#parse();
      if (item === undefined) return undefined;
      items.push(item);
    }
    return type === "*" ? items : { type, items };
  }
}
