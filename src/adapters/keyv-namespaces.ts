/**
 * Finds the namespace of a call to a Keyv store. Each Keyv assigns its namespace to the store once, and
 * a call does not identify its Keyv. If Keyv instances with different namespaces share a store, only
 * the prefix that Keyv 5 adds to a key tells them apart. Other calls are refused.
 */
import { type ClusterError, invalidArgument } from "../errors.ts";
import { prefixOf } from "./backend.ts";

type Namespace = string | undefined;

export class KeyvNamespaces {
  #current: Namespace;
  #previous: Namespace;
  /** Whether a namespace was assigned since the last Keyv 5 was added. */
  #isAssigned = false;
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
    if (this.#keyvCount > 1 && namespace !== this.#current) {
      if (this.#isKeyv6) throw sharedStoreError("Keyv 6 does not name the namespace of a call");
      // One of several instances changes its namespace, and the others keep theirs.
      this.#replaced.add(this.#current);
    }
    this.#isAssigned = true;
    [this.#previous, this.#current] = [this.#current, namespace];
  }

  /** Call it after a new Keyv 5 has assigned its namespace. Further calls for that instance do nothing. */
  addKeyv5(): void {
    if (!this.#isAssigned) return;
    this.#isAssigned = false;
    if (this.#keyvCount++ > 0 && this.#previous !== this.#current)
      this.#replaced.add(this.#previous);
  }

  /** Call it before a new Keyv 6 assigns its namespace. */
  addKeyv6(): void {
    this.#isKeyv6 = true;
    this.#keyvCount++;
  }

  /** Returns the prefix of all keys of a namespace. Throws if the store cannot tell which one `call` means. */
  prefixFor(call: "clear" | "iterator", namespace: Namespace): string {
    if (this.isShared) throw sharedStoreError(`Keyv 5 does not name the namespace of ${call}`);
    return prefixOf("keyv", namespace);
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
