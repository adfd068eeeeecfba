/**
 * Sends one admin command over a temporary connection, for a node that is not a member. The node
 * authenticates as a peer, because the reply to `join` contains secrets.
 */
import { type Failed, failed } from "../../core/base/failure.ts";
import { decodeFrame, FrameWriter } from "../../core/protocol/codec.ts";
import { encodeHello, joiningHello } from "../../transport/handshake.ts";
import { dial } from "../../transport/sockets.ts";
import { noOutboundAuth, type OutboundAuth } from "../auth/authenticator.ts";

export type SeedResponse = { readonly kind: "answer"; readonly json: unknown } | Failed;

interface SeedCommand {
  readonly name: string;
  readonly arguments: object;
  readonly timeoutMs: number;
}

/** Never rejects. An unreachable node yields a CONNECTION_LOST failure. */
export async function sendSeedRequest(
  address: string,
  command: SeedCommand,
  auth: OutboundAuth = noOutboundAuth,
): Promise<SeedResponse> {
  const first = await sendOnce(address, { command, auth, clockOffsetMs: 0 });
  if (first.clock === undefined) return first.response;
  // Clock skew may have invalidated the proof. Retry with the seed's time.
  const clockOffsetMs = first.clock - Date.now();
  return (await sendOnce(address, { command, auth, clockOffsetMs })).response;
}

interface AttemptOptions {
  readonly command: SeedCommand;
  readonly auth: OutboundAuth;
  readonly clockOffsetMs: number;
}

interface AttemptResult {
  readonly response: SeedResponse;
  /** The seed's time, if it refused authentication. */
  readonly clock: number | undefined;
}

function sendOnce(
  address: string,
  { command, auth, clockOffsetMs }: AttemptOptions,
): Promise<AttemptResult> {
  return new Promise((resolve) => {
    const settle = (response: SeedResponse, clock?: number): void => {
      clearTimeout(timer);
      resolve({ response, clock });
      socket.close(1000, "done");
    };
    const { timeoutMs } = command;
    const timer = setTimeout(() => {
      settle(failed("READ_TIMEOUT", `${address}: no response within ${timeoutMs} ms`));
    }, timeoutMs);
    const hello = encodeHello(joiningHello(Date.now()));
    const proof = auth.prove(hello, clockOffsetMs);
    const socket = dial({
      address,
      protocol: "peer",
      tls: auth.tls(),
      headers: { ...hello, ...proof.headers },
      onOpen: (headers) => {
        if (proof.verifyResponse(headers))
          for (const bytes of encodeRequest(command, socket.version)) socket.send(bytes);
        else
          settle(
            failed("PEER_AUTH_FAILED", `${address} did not prove that it knows the peer secret`),
          );
      },
      onMessage: (bytes) =>
        settle(
          decodeResponse(bytes, socket.version) ??
            failed("FRAME_INVALID", "the response contains no result"),
        ),
      onClose: (reason, code, clock) => settle(failed(code ?? "CONNECTION_LOST", reason), clock),
    });
  });
}

function encodeRequest(
  { name, timeoutMs, arguments: args }: SeedCommand,
  version: number,
): readonly Uint8Array[] {
  const frame = new FrameWriter(version);
  // Give the seed an earlier deadline, so that its error arrives before the local timeout.
  const deadlineMs = Math.ceil(0.9 * timeoutMs);
  frame.add({
    kind: "request",
    request: 1,
    token: undefined,
    command: { kind: "admin", name, arguments: JSON.stringify(args), deadlineMs },
  });
  return frame.take();
}

function decodeResponse(bytes: Uint8Array, version: number): SeedResponse | undefined {
  const frame = decodeFrame(bytes, version);
  if (frame.kind === "invalid") return failed("FRAME_INVALID", frame.why);
  for (const message of frame.messages) {
    if (message.kind !== "result") continue;
    const { result } = message;
    if (result.kind === "failed") return result;
    if (result.kind === "answer") return parseResponseJson(result.json);
  }
  return undefined;
}

function parseResponseJson(json: string): SeedResponse {
  try {
    return { kind: "answer", json: JSON.parse(json) };
  } catch {
    return failed("FRAME_INVALID", "the response is not valid JSON");
  }
}
