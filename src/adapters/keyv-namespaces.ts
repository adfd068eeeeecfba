/**
 * Finds the namespace of a call to a Keyv store. Each Keyv assigns its namespace to the store once, and
 * a call does not identify its Keyv. If Keyv instances with different namespaces share a store, only
 * the prefix that Keyv 5 adds to a key tells them apart. Other calls are refused, or warn.
 */
import { warnOnce } from "../../native-free-engine/base/warnings.ts";
import { type ClusterError, invalidArgument } from "../errors.ts";
import { prefixOf } from "./backend.ts";

type Namespace = string | undefined;

export class KeyvNamespaces {
  #current: Namespace;
  #previous: Namespace;
  #keyvCount = 0;
  #isKeyv6 = false;
  /** The namespaces that a later Keyv 5 has replaced. */
  readonly #replaced = new Set<Namespace>();

  get current(): Namespace {
    return this.#current;
  }

  get isKeyv6(): boolean {
    return this.#isKeyv6;
  }

  get isShared(): boolean {
    return this.#replaced.size > 0;
  }

  assign(namespace: Namespace): void {
    if (this.#isKeyv6 && this.#keyvCount > 1 && namespace !== this.#current)
      throw sharedStoreError("Keyv 6 does not name the namespace of a call");
    [this.#previous, this.#current] = [this.#current, namespace];
  }

  /** Call it after a new Keyv 5 has assigned its namespace. */
  addKeyv5(): void {
    if (this.#keyvCount++ > 0 && this.#previous !== this.#current)
      this.#replaced.add(this.#previous);
    this.#previous = this.#current;
  }

  /** Call it before a new Keyv 6 assigns its namespace. */
  addKeyv6(): void {
    this.#isKeyv6 = true;
    this.#keyvCount++;
  }

  prefixToClear(): string {
    if (this.isShared) throw sharedStoreError("Keyv 5 does not name the namespace of clear");
    return prefixOf("keyv", this.#current);
  }

  /** Only warns, because the result is right for the Keyv that was created last. */
  prefixToList(namespace: Namespace): string {
    if (this.isShared) {
      const { message } = sharedStoreError("iterator lists only the one that was assigned last");
      warnOnce("EVERWRITE_SHARED_STORE", message);
    }
    return prefixOf("keyv", namespace);
  }

  /** True for a key that 0.5.0 put under the last namespace of a shared store, but that is in another. */
  isOfReplaced(key: string): boolean {
    const isIn = (namespace: Namespace): boolean => !!namespace && key.startsWith(`${namespace}:`);
    return this.isShared && !isIn(this.#current) && [...this.#replaced].some(isIn);
  }

  /**
   * Returns the item's key. In a shared store, the key that 0.5.0 used may follow: it put all items
   * under the namespace that was assigned last.
   */
  keysOf(key: string): [key: string, ...former: string[]] {
    const former = prefixOf("keyv", this.#current) + key;
    if (!this.isShared) return [former];
    const matches = [...this.#replaced, this.#current]
      .filter((namespace) => !namespace || key.startsWith(`${namespace}:`))
      .map((namespace) => prefixOf("keyv", namespace) + key)
      .sort((a, b) => b.length - a.length);
    const [longest] = matches;
    if (longest === undefined) throw sharedStoreError("the key starts with none of them");
    return longest === former ? [longest] : [longest, former];
  }
}

function sharedStoreError(cause: string): ClusterError {
  return invalidArgument(
    `Keyv instances with different namespaces share one store, and ${cause}; ` +
      "give each Keyv its own KeyvEverwrite, which can use the same location",
  );
}
