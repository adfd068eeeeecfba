/**
 * A minimal HTTP/1.1 client: one keep-alive connection with one request in flight. The benchmark
 * client shares its CPU cores with the servers, so it avoids the per-request streams of node:http.
 */
import { connect, type Socket } from "node:net";

export interface HttpResponse {
  /** The status line and the header lines. */
  readonly head: string;
  readonly body: Buffer;
}

export interface HttpRequest {
  readonly method: string;
  readonly path: string;
  /** Extra header lines, each ending in CRLF. */
  readonly headers?: string;
  /** One character per byte (Latin-1). */
  readonly body?: string;
}

const empty: Buffer = Buffer.alloc(0);

export class HttpConnection {
  readonly #endpoint: string;
  #socket: Socket | undefined;
  #received = empty;
  #pending: { resolve(response: HttpResponse): void; reject(error: Error): void } | undefined;

  constructor(endpoint: string) {
    this.#endpoint = endpoint;
  }

  /** Sends a request, connecting first if needed. Rejects unless the status is 2xx. */
  request({ method, path, headers = "", body = "" }: HttpRequest): Promise<HttpResponse> {
    return new Promise((resolve, reject) => {
      this.#pending = { resolve, reject };
      this.#socket ??= this.#connect();
      const head = `${method} ${path} HTTP/1.1\r\nHost: ${this.#endpoint}\r\n${headers}`;
      this.#socket.write(`${head}Content-Length: ${body.length}\r\n\r\n${body}`, "latin1");
    });
  }

  close(): void {
    this.#socket?.destroy();
  }

  #connect(): Socket {
    const { hostname, port } = new URL(`http://${this.#endpoint}`);
    let failure = new Error(`${this.#endpoint} closed the connection`);
    return connect({ host: hostname, port: Number(port), noDelay: true })
      .on("data", (chunk: Buffer) => this.#onData(chunk))
      .on("error", (error) => {
        failure = error;
      })
      .on("close", () => {
        this.#socket = undefined;
        this.#received = empty;
        this.#pending?.reject(failure);
      });
  }

  #onData(chunk: Buffer): void {
    this.#received = this.#received === empty ? chunk : Buffer.concat([this.#received, chunk]);
    const response = parseResponse(this.#received);
    if (response === undefined) return;
    this.#received = empty;
    if (response.head.startsWith("HTTP/1.1 2")) this.#pending?.resolve(response);
    else this.#pending?.reject(new Error(`${response.head.split("\r", 1)}: ${response.body}`));
  }
}

/** Returns undefined until `bytes` holds a complete response. */
export function parseResponse(bytes: Buffer): HttpResponse | undefined {
  const headEnd = bytes.indexOf("\r\n\r\n");
  if (headEnd < 0) return undefined;
  const head = bytes.toString("latin1", 0, headEnd);
  const rest = bytes.subarray(headEnd + 4);
  if (/^transfer-encoding: chunked/im.test(head)) {
    const body = decodeChunks(rest);
    return body && { head, body };
  }
  const length = Number(/^content-length: (\d+)/im.exec(head)?.[1] ?? 0);
  return rest.length < length ? undefined : { head, body: rest };
}

/** Returns undefined until the last chunk and any trailers have arrived. */
function decodeChunks(bytes: Buffer): Buffer | undefined {
  const chunks: Buffer[] = [];
  let offset = 0;
  for (;;) {
    const sizeEnd = bytes.indexOf("\r\n", offset);
    if (sizeEnd < 0) return undefined;
    const size = Number.parseInt(bytes.toString("latin1", offset, sizeEnd), 16);
    if (!size) return bytes.includes("\r\n\r\n", sizeEnd) ? Buffer.concat(chunks) : undefined;
    const start = sizeEnd + 2;
    chunks.push(bytes.subarray(start, start + size));
    offset = start + size + 2;
  }
}
