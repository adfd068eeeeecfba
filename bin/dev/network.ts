/**
 * The links between the nodes of `kvctl dev`. A node sends only on connections that it opened, so
 * closing outbound connections cuts a link. Listeners and clients are not involved.
 */

import { type Dial, dial, type Socket } from "../../src/server/serve.ts";

/** The node numbers on each side of a split. */
export type Groups = readonly (readonly number[])[];

export class DevNetwork {
  readonly #endpoints: readonly string[];
  readonly #sockets = new Map<Socket, { readonly from: number; readonly to: number }>();
  #groups: Groups = [];

  /** `endpoints` has the address of each node, from node 1. */
  constructor(endpoints: readonly string[]) {
    this.#endpoints = endpoints;
  }

  get groups(): Groups {
    return this.#groups;
  }

  isCut(from: number, to: number): boolean {
    const [a, b] = [from, to].map((node) => this.#groups.find((group) => group.includes(node)));
    return a !== undefined && b !== undefined && a !== b;
  }

  /** Cuts the links between `groups`, and restores all others. */
  split(groups: Groups): void {
    this.#groups = groups;
    for (const [socket, { from, to }] of this.#sockets)
      if (this.isCut(from, to)) socket.terminate();
  }

  /** Returns the function with which node `from` connects to its peers. */
  dialFrom(from: number): Dial {
    return (options) => {
      const to = this.#endpoints.indexOf(options.address) + 1;
      const socket = dial({
        ...options,
        onClose: (...close) => {
          this.#sockets.delete(socket);
          options.onClose(...close);
        },
      });
      this.#sockets.set(socket, { from, to });
      // The attempt ends before it has sent its handshake.
      if (this.isCut(from, to)) socket.terminate();
      return socket;
    };
  }
}
