/** Formats text tables. Columns fit their content, and numeric columns are right-aligned. */

/** `columns` maps each header to a function that returns the cell for an item. */
export function formatTable<T>(
  items: readonly T[],
  columns: Readonly<Record<string, (item: T, index: number) => string | number>>,
): string {
  const headers = Object.keys(columns);
  const rows = items.map((item, i) => Object.values(columns).map((cell) => String(cell(item, i))));
  const all = [headers, ...rows];
  const widths = headers.map((_, i) => Math.max(...all.map((row) => row[i]?.length ?? 0)));
  const isNumber = headers.map((_, i) => rows.every((row) => numericCell.test(row[i] ?? "")));
  const pad = (cell: string, i: number) =>
    isNumber[i] ? cell.padStart(widths[i] ?? 0) : cell.padEnd(widths[i] ?? 0);
  return all.map((row) => `${row.map(pad).join("  ").trimEnd()}\n`).join("");
}

/** Matches numbers, the placeholders "-" and "unknown", and values such as "33.3%" and "4.0 KiB". */
const numericCell = /^(-|unknown|[\d.,]*( ?%| ?[KMGT]?i?B)?)$/;
