/**
 * Sends one admin command over a temporary connection, for a node that is not a member. The node
 * authenticates as a peer, because the reply to `join` contains secrets.
 */
import { type Failed, failed } from "../../core/base/failure.ts";
import { decodeFrame, FrameWriter } from "../../core/protocol/codec.ts";
import { encodeHello, newcomersHello } from "../../transport/handshake.ts";
import { dial } from "../../transport/sockets.ts";
import { type Dialler, openDialler } from "../auth/authenticator.ts";

export type AnswerToAsk = { readonly kind: "answer"; readonly json: unknown } | Failed;

interface AskedCommand {
  readonly name: string;
  readonly arguments: object;
  readonly timeoutMs: number;
}

/** Never rejects. An unreachable node yields a CONNECTION_LOST failure. */
export async function ask(
  address: string,
  command: AskedCommand,
  dialler: Dialler = openDialler,
): Promise<AnswerToAsk> {
  const first = await attempt(address, { command, dialler, ahead: 0 });
  if (first.clock === undefined) return first.answer;
  // Clock skew may have invalidated the proof. Retry with the seed's time.
  const ahead = first.clock - Date.now();
  return (await attempt(address, { command, dialler, ahead })).answer;
}

interface Attempt {
  readonly command: AskedCommand;
  readonly dialler: Dialler;
  readonly ahead: number;
}

interface Attempted {
  readonly answer: AnswerToAsk;
  /** The seed's time, if it refused authentication. */
  readonly clock: number | undefined;
}

function attempt(address: string, { command, dialler, ahead }: Attempt): Promise<Attempted> {
  return new Promise((resolve) => {
    const settle = (answer: AnswerToAsk, clock?: number): void => {
      clearTimeout(timer);
      resolve({ answer, clock });
      socket.close(1000, "done");
    };
    const { timeoutMs } = command;
    const timer = setTimeout(() => {
      settle(failed("READ_TIMEOUT", `${address}: no response within ${timeoutMs} ms`));
    }, timeoutMs);
    const hello = encodeHello(newcomersHello(Date.now()));
    const proof = dialler.prove(hello, ahead);
    const socket = dial({
      address,
      protocol: "peer",
      tls: dialler.tls(),
      headers: { ...hello, ...proof.headers },
      onOpen: (headers) => {
        if (proof.isAnswered(headers))
          for (const bytes of frameOf(command, socket.version)) socket.send(bytes);
        else
          settle(
            failed("PEER_AUTH_FAILED", `${address} did not prove that it knows the peer secret`),
          );
      },
      onMessage: (bytes) =>
        settle(
          answerIn(bytes, socket.version) ??
            failed("FRAME_INVALID", "the response contains no result"),
        ),
      onClose: (why, code, clock) => settle(failed(code ?? "CONNECTION_LOST", why), clock),
    });
  });
}

function frameOf(
  { name, timeoutMs, arguments: given }: AskedCommand,
  version: number,
): readonly Uint8Array[] {
  const frame = new FrameWriter(version);
  // Give the seed an earlier deadline, so that its error arrives before the local timeout.
  const deadlineMs = Math.ceil(0.9 * timeoutMs);
  frame.add({
    kind: "request",
    request: 1,
    token: undefined,
    command: { kind: "admin", name, arguments: JSON.stringify(given), deadlineMs },
  });
  return frame.take();
}

function answerIn(bytes: Uint8Array, version: number): AnswerToAsk | undefined {
  const frame = decodeFrame(bytes, version);
  if (frame.kind === "invalid") return failed("FRAME_INVALID", frame.why);
  for (const message of frame.messages) {
    if (message.kind !== "result") continue;
    const { result } = message;
    if (result.kind === "failed") return result;
    if (result.kind === "answer") return parsed(result.json);
  }
  return undefined;
}

function parsed(json: string): AnswerToAsk {
  try {
    return { kind: "answer", json: JSON.parse(json) };
  } catch {
    return failed("FRAME_INVALID", "the response is not valid JSON");
  }
}
