/** Draws the ring as a circle. Each character identifies the first live owner of a partition. */

import type { RingState } from "../../src/index.ts";

const rowCount = 11;
const columnCount = 31;
const symbols = "123456789abcdefghijklmnopqrstuvwxyz";
/** Number of points sampled around the circle. Large enough to leave no gaps in the drawing. */
const angleStepCount = 720;

export interface RingDiagramOptions {
  /** Whether a node is down. A partition whose owners are all down is drawn as a dot. */
  readonly isDown?: (node: number) => boolean;
  readonly colorize?: (memberIndex: number, mark: string) => string;
}

/** Draws the ring. All lines have equal width, so that a panel can be printed beside them. */
export function renderRing(state: RingState, options: RingDiagramOptions = {}): readonly string[] {
  const { isDown = () => false, colorize = (_index, mark) => mark } = options;
  const grid = Array.from({ length: rowCount }, () => Array<string>(columnCount).fill(" "));
  for (let step = 0; step < angleStepCount; step++) {
    const angle = (2 * Math.PI * step) / angleStepCount;
    const column = Math.round(((columnCount - 1) / 2) * (1 + Math.sin(angle)));
    const row = Math.round(((rowCount - 1) / 2) * (1 - Math.cos(angle)));
    const line = grid[row];
    if (line === undefined || line[column] !== " ") continue;
    const partition = Math.floor((step * state.owners.length) / angleStepCount);
    const owner = state.owners[partition]?.find((node) => !isDown(node));
    const memberIndex = state.members.findIndex(({ id }) => id === owner);
    line[column] = memberIndex === -1 ? "·" : colorize(memberIndex, memberSymbol(memberIndex));
  }
  return grid.map((line) => `  ${line.join("")}`);
}

export function memberSymbol(memberIndex: number): string {
  return symbols[memberIndex % symbols.length] ?? "?";
}
