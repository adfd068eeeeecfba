/** A `Disk` in memory, for one database that ends with its process. Syncs do nothing. */
import { availableMemoryBytes } from "../base/memory.ts";
import type { Disk, DiskFile } from "./disk.ts";

interface Content {
  bytes: Uint8Array;
  length: number;
}

export function volatileDisk(): Disk {
  const files = new Map<string, Content>();
  const directories = new Set<string>();
  const contentOf = (path: string): Content => {
    const content = files.get(path);
    if (content === undefined) throw systemError("ENOENT", path);
    return content;
  };
  const namesIn = (directory: string): string[] => {
    if (!directories.has(directory)) throw systemError("ENOENT", directory);
    const paths = [...files.keys()].filter((path) => path.startsWith(`${directory}/`));
    return paths.map((path) => path.slice(directory.length + 1)).sort();
  };
  const remove = (path: string): void => {
    if (!files.delete(path)) throw systemError("ENOENT", path);
  };
  return {
    openSync(path, mode) {
      if (mode !== "create") return fileOf(contentOf(path));
      if (files.has(path)) throw systemError("EEXIST", path);
      files.set(path, { bytes: new Uint8Array(0), length: 0 });
      return fileOf(contentOf(path));
    },
    listSync: namesIn,
    isEmptySync: (directory) => namesIn(directory).length === 0,
    existsSync: (path) => files.has(path) || directories.has(path),
    makeDirectorySync: (directory) => void directories.add(directory),
    renameSync(from, to) {
      files.set(to, contentOf(from));
      files.delete(from);
    },
    link: async (from, to) => void files.set(to, contentOf(from)),
    removeSync: remove,
    remove: async (path) => remove(path),
    removeDirectorySync: (directory) => void directories.delete(directory),
    syncDirectorySync() {},
    async syncDirectory() {},
    freeBytes: async () => availableMemoryBytes(),
    lock: async () => ({ async release() {} }),
  };
}

function fileOf(content: Content): DiskFile {
  const read: DiskFile["readSync"] = (target, at, length, position) => {
    const part = content.bytes.subarray(position, Math.min(position + length, content.length));
    target.set(part, at);
    return part.length;
  };
  const write: DiskFile["writeSync"] = (source, at, length, position) => {
    const end = position + length;
    if (end > content.bytes.length) {
      const grown = new Uint8Array(Math.max(end, Math.ceil(1.5 * content.bytes.length)));
      grown.set(content.bytes);
      content.bytes = grown;
    }
    content.bytes.set(source.subarray(at, at + length), position);
    content.length = Math.max(content.length, end);
    return length;
  };
  return {
    readSync: read,
    read: async (...args) => read(...args),
    writeSync: write,
    write: async (...args) => write(...args),
    syncSync() {},
    async sync() {},
    bytesSync: () => content.length,
    closeSync() {},
  };
}

function systemError(code: string, path: string): Error {
  return Object.assign(new Error(`${code}: ${path}`), { code });
}
