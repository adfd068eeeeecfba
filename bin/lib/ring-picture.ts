/** Draws the ring as text. Each position on the circle shows its partition's first live owner. */

import type { RingState } from "../../src/index.ts";

const rows = 11;
const columns = 31;
const marks = "123456789abcdefghijklmnopqrstuvwxyz";
/** Enough angle samples to reach every cell of the circle. */
const steps = 720;

export interface PictureOptions {
  /** Down nodes are skipped. A partition with no live owner is drawn as a dot. */
  readonly isDown?: (node: number) => boolean;
  readonly paint?: (place: number, mark: string) => string;
}

/** Returns lines padded to equal width, so that a panel can be printed beside them. */
export function ringPicture(state: RingState, options: PictureOptions = {}): readonly string[] {
  const { isDown = () => false, paint = (_place, mark) => mark } = options;
  const grid = Array.from({ length: rows }, () => Array<string>(columns).fill(" "));
  for (let step = 0; step < steps; step++) {
    const angle = (2 * Math.PI * step) / steps;
    const column = Math.round(((columns - 1) / 2) * (1 + Math.sin(angle)));
    const row = Math.round(((rows - 1) / 2) * (1 - Math.cos(angle)));
    const line = grid[row];
    if (line === undefined || line[column] !== " ") continue;
    const partition = Math.floor((step * state.owners.length) / steps);
    const owner = state.owners[partition]?.find((node) => !isDown(node));
    const place = state.members.findIndex(({ id }) => id === owner);
    line[column] = place === -1 ? "·" : paint(place, markOf(place));
  }
  return grid.map((line) => `  ${line.join("")}`);
}

export function markOf(place: number): string {
  return marks[place % marks.length] ?? "?";
}
