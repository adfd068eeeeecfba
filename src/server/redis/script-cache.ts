/** The scripts that clients of this node have loaded, by SHA-1. The least recently used are evicted. */
import { valueTooLarge } from "../../core/redis/errors.ts";
import { sha1Of } from "./lua.ts";

const scriptBytesMax = 1 << 20;
const totalBytesMax = 16 << 20;
const scriptsMax = 10_000;

export class ScriptCache {
  readonly #sources = new Map<string, string>();
  #totalBytes = 0;

  get(sha1: string): string | undefined {
    const name = sha1.toLowerCase();
    const source = this.#sources.get(name);
    // A Map iterates in insertion order, so this marks the script as the newest.
    if (source !== undefined && this.#sources.delete(name)) this.#sources.set(name, source);
    return source;
  }

  /** Returns the script's SHA-1. */
  add(source: string): string {
    if (source.length > scriptBytesMax)
      throw valueTooLarge("the script", source.length, scriptBytesMax);
    const sha1 = sha1Of(source);
    if (this.get(sha1) !== undefined) return sha1;
    this.#sources.set(sha1, source);
    this.#totalBytes += source.length;
    for (const oldest of this.#sources.keys()) {
      if (this.#totalBytes <= totalBytesMax && this.#sources.size <= scriptsMax) break;
      this.delete(oldest);
    }
    return sha1;
  }

  delete(sha1: string): void {
    this.#totalBytes -= this.#sources.get(sha1)?.length ?? 0;
    this.#sources.delete(sha1);
  }

  clear(): void {
    this.#sources.clear();
    this.#totalBytes = 0;
  }
}
