/**
 * A directory of a `MemoryDisk`. It keeps two sets of entries: those visible now and those already
 * durable. It also lists the unsynced changes in order.
 */
import type { Inode, SurvivalSampler } from "./inode.ts";

export type Node = Directory | Inode;

/** An atomic change of directory entries. A rename changes two entries. */
export type NameChange = readonly (readonly [name: string, node: Node | undefined])[];

export class Directory {
  #live = new Map<string, Node>();
  #durable = new Map<string, Node>();
  #unsynced: NameChange[] = [];
  /**
   * Number of directory changes so far. A sync persists only the changes made before the sync
   * started.
   */
  #changeCount = 0;

  get(name: string): Node | undefined {
    return this.#live.get(name);
  }

  entries(): IterableIterator<[string, Node]> {
    return this.#live.entries();
  }

  get isEmpty(): boolean {
    return this.#live.size === 0;
  }

  change(change: NameChange): void {
    apply(this.#live, change);
    this.#unsynced.push(change);
    this.#changeCount += 1;
  }

  mark(): number {
    return this.#changeCount;
  }

  sync(mark: number): void {
    for (const change of this.#takeUnsynced(mark)) apply(this.#durable, change);
  }

  /** Models a failed sync: the changes stay visible but are lost in a crash. */
  failSync(mark: number): void {
    this.#takeUnsynced(mark);
  }

  /**
   * Returns the directory's state after a power failure. Each unsynced change survives
   * independently, and surviving changes apply in their original order.
   */
  afterCrash(survives: SurvivalSampler, copies: Map<Node, Node>): Directory {
    const surviving = new Map(this.#durable);
    for (const change of this.#unsynced) if (survives()) apply(surviving, change);
    const copy = new Directory();
    const copyNode = (node: Node): Node =>
      node instanceof Directory ? node.afterCrash(survives, copies) : node.afterCrash(survives);
    copy.#durable = copyNames(surviving, copies, copyNode);
    copy.#live = new Map(copy.#durable);
    return copy;
  }

  clone(copies: Map<Node, Node>): Directory {
    const copy = new Directory();
    const copyNode = (node: Node): Node =>
      node instanceof Directory ? node.clone(copies) : node.clone();
    copy.#durable = copyNames(this.#durable, copies, copyNode);
    copy.#live = copyNames(this.#live, copies, copyNode);
    copy.#unsynced = this.#unsynced.map((change) => [
      ...copyNames(new Map(change), copies, copyNode),
    ]);
    copy.#changeCount = this.#changeCount;
    return copy;
  }

  #takeUnsynced(mark: number): NameChange[] {
    const count = mark - (this.#changeCount - this.#unsynced.length);
    return count <= 0 ? [] : this.#unsynced.splice(0, count);
  }
}

function apply(names: Map<string, Node>, change: NameChange): void {
  for (const [name, node] of change) {
    if (node === undefined) names.delete(name);
    else names.set(name, node);
  }
}

/**
 * Deep-copies directory entries. `copies` remembers the copy of each file and directory, so that
 * hard links still share one inode.
 */
function copyNames<N extends Node | undefined>(
  names: Map<string, N>,
  copies: Map<Node, Node>,
  copyNode: (node: Node) => Node,
): Map<string, N> {
  const copied = new Map<string, N>();
  for (const [name, node] of names) {
    if (node === undefined) {
      copied.set(name, node);
      continue;
    }
    const copy = copies.get(node) ?? copyNode(node);
    copies.set(node, copy);
    copied.set(name, copy as N);
  }
  return copied;
}
