/**
 * A signed causal context. It records which writes of a key the client has seen, so that the next
 * write can replace them. Its text form is base64url.
 */
import { ClusterError, invalidType } from "../errors.ts";

export class Context {
  /**
   * The context in binary form: which writes of the key a read saw, signed by a node. Empty if the
   * key was never written.
   */
  readonly bytes: Uint8Array;
  /**
   * ID of the node that replied fastest to the read that returned this context, or 0 if unknown.
   * That node is preferred as the coordinator of the next write.
   */
  readonly fastest: number;

  constructor(bytes: Uint8Array, fastest = 0) {
    this.bytes = bytes;
    this.fastest = fastest;
  }

  /** Parses the output of `toString`. Throws CONTEXT_INVALID if `text` is not base64url. */
  static parse(text: string): Context {
    if (typeof text !== "string") throw invalidType(`context must be a string, got ${typeof text}`);
    if (!/^[A-Za-z0-9_-]*$/.test(text) || text.length % 4 === 1) {
      throw new ClusterError(
        "CONTEXT_INVALID",
        `context ${JSON.stringify(text.slice(0, 64))} is not valid base64url; ` +
          "pass the complete context that get or put returned",
      );
    }
    return new Context(new Uint8Array(Buffer.from(text, "base64url")));
  }

  toString(): string {
    return Buffer.from(this.bytes).toString("base64url");
  }

  toJSON(): string {
    return this.toString();
  }
}

// The bytes would fill most of the output of `console.log(await db.get(key))`.
Object.defineProperty(Context.prototype, Symbol.for("nodejs.util.inspect.custom"), {
  value: () => "[Context]",
});
