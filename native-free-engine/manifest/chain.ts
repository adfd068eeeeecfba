/**
 * The manifest in use, and its successor when it has grown long: a manifest gains a record with
 * every flush, and a fresh one begins with one record of the whole state.
 */

import { manifestName, pathIn } from "../base/file-names.ts";
import type { Disk } from "../env/disk.ts";
import { type EngineError, isShortage } from "../errors.ts";
import { switchCurrent } from "./current.ts";
import { ManifestWriter } from "./manifest.ts";
import type { ManifestState } from "./state.ts";
import type { Edit } from "./version.ts";

export class ManifestChain {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #rollBytes: number;
  readonly #takeNumber: () => number;
  readonly #state: () => ManifestState;
  #current: ManifestWriter;

  constructor(
    first: ManifestWriter,
    parts: {
      readonly disk: Disk;
      readonly directory: string;
      readonly rollBytes: number;
      readonly takeNumber: () => number;
      /** The state without the edit that comes next. */
      readonly state: () => ManifestState;
    },
  ) {
    this.#current = first;
    this.#disk = parts.disk;
    this.#directory = parts.directory;
    this.#rollBytes = parts.rollBytes;
    this.#takeNumber = parts.takeNumber;
    this.#state = parts.state;
  }

  /** Why nothing is appended any more, if so. */
  get failure(): EngineError | undefined {
    return this.#current.failure;
  }

  /** Durable when it resolves. One at a time. */
  async append(edit: Edit): Promise<void> {
    if (this.#current.outgrows(this.#rollBytes)) await this.#roll();
    await this.#current.append(edit);
  }

  /** Makes all proof of what is in the manifest durable, and closes it: a clean shutdown. */
  finish(): Promise<void> {
    return this.#current.finish();
  }

  close(): void {
    this.#current.close();
  }

  async #roll(): Promise<void> {
    const before = this.#current;
    const place = { disk: this.#disk, directory: this.#directory };
    const number = this.#takeNumber();
    let next: ManifestWriter | undefined;
    try {
      next = await ManifestWriter.create({ ...place, number, state: this.#state() });
      await switchCurrent(this.#disk, this.#directory, number);
    } catch (error) {
      next?.close();
      if (!isShortage(error)) throw error;
      // A shortage can only occur before CURRENT is renamed. The next edit tries again.
      this.#remove(number);
      return;
    }
    this.#current = next;
    before.close();
    this.#remove(before.number);
  }

  #remove(number: number): void {
    try {
      this.#disk.removeSync(pathIn(this.#directory, manifestName(number)));
    } catch {
      // The next open removes what could not be removed now.
    }
  }
}
