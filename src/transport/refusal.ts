/** The HTTP response that refuses a WebSocket upgrade. Its JSON body has a code and a message. */
import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";
import type { ClusterCode } from "../errors.ts";

export interface Refusal {
  readonly status: number;
  readonly code: ClusterCode;
  readonly message: string;
  /** Delay before the response is sent. */
  readonly delayMs?: number | undefined;
  /** The refusing node's time. A peer with clock skew retries authentication with this time. */
  readonly clock?: number | undefined;
}

export type Refused = Refusal & { readonly kind: "refused" };

const refusalBytesMax = 4096;

export function sendRefusal(socket: Duplex, { status, code, message, clock }: Refusal): void {
  const body = JSON.stringify({ code, message, clock });
  socket.once("finish", () => socket.destroy());
  socket.end(closingResponse(status, "application/json", body));
}

/** Formats a response for a socket that has no `ServerResponse`, and that closes afterwards. */
export function closingResponse(status: number, type: string, body: string): string {
  const { STATUS_CODES } = process.getBuiltinModule("node:http");
  const head = [
    `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? "Refused"}`,
    `Content-Type: ${type}`,
    `Content-Length: ${Buffer.byteLength(body)}`,
    "Connection: close",
  ];
  return `${head.join("\r\n")}\r\n\r\n${body}`;
}

/** Reads the error from a refused upgrade. The response may come from an unrelated HTTP server. */
export async function readRefusal(response: IncomingMessage) {
  const fallback = `not an Everwrite node (responded with HTTP status ${response.statusCode})`;
  try {
    let text = "";
    for await (const chunk of response) {
      text += String(chunk);
      if (text.length > refusalBytesMax) break;
    }
    const { code, message, clock } = JSON.parse(text) as Record<string, unknown>;
    if (typeof code === "string" && typeof message === "string") {
      return { code, message, clock: Number.isSafeInteger(clock) ? Number(clock) : undefined };
    }
  } catch {
    // The body is not an Everwrite refusal, so report only the HTTP status.
  }
  return { message: fallback, code: undefined };
}
