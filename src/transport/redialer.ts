/**
 * Opens an outbound connection, and detects that it was dropped without a reset (redial-policy.ts).
 * It ends with one `onClose` call. Reconnecting after that is up to the caller.
 */

import type { KeepAlive } from "./keep-alive.ts";
import { RedialPolicy } from "./redial-policy.ts";
import type { DialOptions, Socket } from "./sockets.ts";

export type DialEvents = Pick<DialOptions, "onOpen" | "onMessage" | "onClose">;
type ResponseHeaders = Readonly<Record<string, unknown>>;

export interface RedialerDeps extends DialEvents {
  readonly keepAlive: Pick<KeepAlive, "add" | "delete" | "addCheck" | "deleteCheck">;
  dial(events: DialEvents): Socket;
  /** Lets a new socket take over from a dropped one. Without it, the connection closes. */
  readonly replacement?: {
    isAllowed(headers: ResponseHeaders): boolean;
    onReplaced(): void;
  };
}

export class Redialer {
  readonly #deps: RedialerDeps;
  readonly #policy = new RedialPolicy();
  #socket: Socket;
  #isOpen = false;
  /** The sockets that are opening, oldest first, or else the open candidate. */
  #attempts: Socket[] = [];
  #candidateHeaders: ResponseHeaders = {};
  #receiveProgress = 0;
  #heldFrames: Uint8Array[] = [];
  #heldBytes = 0;

  constructor(deps: RedialerDeps) {
    this.#deps = deps;
    this.#socket = this.#dial();
    this.#policy.restartDialling();
    deps.keepAlive.addCheck(this.#check);
  }

  /** The socket in use. Before `onOpen`, that of the first attempt. */
  get socket(): Socket {
    return this.#socket;
  }

  get bufferedBytes(): number {
    return this.#socket.bufferedBytes + this.#heldBytes;
  }

  /** Holds the frame while the socket is silent, so that a replacement does not lose it. */
  send(frame: Uint8Array): void {
    if (this.#policy.isSilent) this.#checkReceived();
    if (this.#policy.isSilent) {
      this.#heldFrames.push(frame);
      this.#heldBytes += frame.length;
    } else this.#socket.send(frame);
  }

  close(code: number, reason: string): void {
    this.#stopChecks();
    this.#sendHeldFrames();
    this.#socket.close(code, reason);
  }

  readonly #check = (): void => {
    if (this.#isOpen) this.#checkReceived();
    // Once the remote host has accepted an attempt, more would only add to a busy node's load.
    const accepted = this.#attempts.find(({ isConnecting }) => !isConnecting);
    if (accepted !== undefined) this.#keepOnly(accepted);
    const action = this.#policy.check();
    if (action === "ping") this.#socket.ping();
    else if (action === "replace") this.#replace();
    else if (action === "dial" && accepted === undefined) {
      // The oldest attempt continues, because the round trip may exceed the dial interval.
      this.#keepOnly(this.#attempts[0]);
      this.#dial();
    }
  };

  #checkReceived(): void {
    const { receiveProgress } = this.#socket;
    if (receiveProgress === this.#receiveProgress) return;
    this.#receiveProgress = receiveProgress;
    this.#policy.onReceived();
    this.#keepOnly(undefined);
    this.#sendHeldFrames();
  }

  #dial(): Socket {
    const socket: Socket = this.#deps.dial({
      onOpen: (headers) => this.#onOpen(socket, headers),
      onMessage: (bytes) => {
        if (socket === this.#socket) this.#deps.onMessage(bytes);
      },
      onClose: (reason, code, details) => {
        if (socket === this.#socket) {
          this.#stopChecks();
          this.#deps.keepAlive.delete(socket);
          this.#deps.onClose(reason, code, details);
        } else if (this.#attempts.includes(socket)) {
          this.#attempts = this.#attempts.filter((other) => other !== socket);
          this.#policy.restartDialling();
        }
      },
    });
    this.#attempts.push(socket);
    return socket;
  }

  #onOpen(socket: Socket, headers: ResponseHeaders): void {
    if (!this.#attempts.includes(socket)) return;
    this.#keepOnly(socket);
    if (this.#isOpen) {
      this.#candidateHeaders = headers;
      this.#policy.onCandidateOpen();
      return;
    }
    this.#isOpen = true;
    this.#use(socket);
    this.#deps.onOpen(headers);
  }

  #replace(): void {
    const { keepAlive, replacement } = this.#deps;
    const dropped = this.#socket;
    if (replacement?.isAllowed(this.#candidateHeaders)) {
      keepAlive.delete(dropped);
      this.#use(this.#attempts[0]!);
      replacement.onReplaced();
    }
    dropped.terminate();
  }

  #use(socket: Socket): void {
    this.#socket = socket;
    this.#attempts = [];
    this.#receiveProgress = socket.receiveProgress;
    this.#policy.onReceived();
    this.#deps.keepAlive.add(socket);
    this.#sendHeldFrames();
  }

  /** Ends the other attempts. */
  #keepOnly(kept: Socket | undefined): void {
    const others = this.#attempts.filter((socket) => socket !== kept);
    this.#attempts = kept === undefined ? [] : [kept];
    if (!this.#isOpen && kept !== undefined) this.#socket = kept;
    for (const socket of others) if (socket !== this.#socket) socket.terminate();
  }

  #sendHeldFrames(): void {
    for (const frame of this.#heldFrames.splice(0)) this.#socket.send(frame);
    this.#heldBytes = 0;
  }

  #stopChecks(): void {
    this.#deps.keepAlive.deleteCheck(this.#check);
    this.#keepOnly(undefined);
  }
}
