/**
 * File systems for disk faults: a small tmpfs and an ext4 image. To simulate a power cut,
 * FS_IOC_SHUTDOWN shuts down the ext4 file system without flushing its journal. Mounting either one
 * requires root.
 */
import {
  closeSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  rmSync,
  statfsSync,
  writeSync,
} from "node:fs";
import { join } from "node:path";
import { runSystemCommand } from "./commands.ts";
import type { Teardown } from "./teardown.ts";

export interface MemoryVolume {
  readonly path: string;
  /** Fills the volume until at most `freeBytes` remain. */
  fill(freeBytes: number): void;
  free(): void;
}

export interface ImageVolume {
  readonly path: string;
  /** Fills the volume until at most `freeBytes` remain. */
  fill(freeBytes: number): void;
  free(): void;
  /** Discards all unsynced data. */
  cutPower(): void;
  /** Recovers from a power cut. Processes with open files on the volume must exit first. */
  remount(): void;
}

const shutdownScript = `
import fcntl, os, struct, sys
fd = os.open(sys.argv[1], os.O_RDONLY)
fcntl.ioctl(fd, 0x8004587D, struct.pack("I", 2))
`;

export function mountMemory(path: string, bytes: number, teardown: Teardown): MemoryVolume {
  mkdirSync(path, { recursive: true });
  runSystemCommand("mount", "-t", "tmpfs", "-o", `size=${bytes},mode=700`, "tmpfs", path);
  teardown.add(`unmounting ${path}`, () => unmount(path));
  const ballast = join(path, "ballast");
  return {
    path,
    fill: (freeBytes) => {
      const chunk = Buffer.alloc(1 << 16);
      const file = openSync(ballast, "a");
      try {
        for (let left = availableBytes(path) - freeBytes; left > 0; left -= chunk.length) {
          writeSync(file, chunk, 0, Math.min(left, chunk.length));
        }
      } catch {
        // The volume is already full.
      } finally {
        closeSync(file);
      }
    },
    free: () => rmSync(ballast, { force: true }),
  };
}

export function mountImage(path: string, bytes: number, teardown: Teardown): ImageVolume {
  const image = `${path}.image`;
  const file = openSync(image, "w");
  ftruncateSync(file, bytes);
  closeSync(file);
  teardown.add(`removing ${image}`, () => rmSync(image, { force: true }));
  mkdirSync(path, { recursive: true });
  runSystemCommand("mkfs.ext4", "-q", "-F", image);
  const mount = (): void => {
    runSystemCommand("mount", "-o", "loop", "-t", "ext4", image, path);
  };
  mount();
  teardown.add(`unmounting ${path}`, () => unmount(path));
  const ballast = join(path, "ballast");
  const clear = (): void => rmSync(ballast, { force: true });
  let [isFull, isOff] = [false, false];
  return {
    path,
    fill: (freeBytes) => {
      isFull = true;
      const bytes = availableBytes(path) - freeBytes;
      if (bytes > 0) runSystemCommand("fallocate", "-l", String(bytes), ballast);
    },
    free: () => {
      isFull = false;
      if (!isOff) clear();
    },
    cutPower: () => {
      isOff = true;
      runSystemCommand("python3", "-c", shutdownScript, path);
    },
    remount: () => {
      runSystemCommand("umount", path);
      mount();
      isOff = false;
      // The power cut may have undone the deletion of the ballast file, which fills the volume.
      // Delete the file again.
      if (!isFull) clear();
    },
  };
}

function availableBytes(path: string): number {
  const { bavail, bsize } = statfsSync(path);
  return bavail * bsize;
}

function unmount(path: string): void {
  try {
    runSystemCommand("umount", path);
  } catch {
    // The mount is still busy. A lazy unmount completes when the last open file is closed.
    runSystemCommand("umount", "--lazy", path);
  }
}
