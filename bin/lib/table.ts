/** Formats text tables. Columns fit their content, and numeric columns are right-aligned. */

export function formatTable(
  headers: readonly string[],
  rows: readonly (readonly string[])[],
): string {
  const all = [headers, ...rows];
  const widths = headers.map((_, i) => Math.max(...all.map((row) => row[i]?.length ?? 0)));
  const isNumber = headers.map((_, i) => rows.every((row) => numericCell.test(row[i] ?? "")));
  return all
    .map((row) => {
      const cells = row.map((cell, i) =>
        isNumber[i] ? cell.padStart(widths[i] ?? 0) : cell.padEnd(widths[i] ?? 0),
      );
      return `${cells.join("  ").trimEnd()}\n`;
    })
    .join("");
}

/** Matches numbers, the placeholder "-", and values such as "33.3%" and "4.0 KiB". */
const numericCell = /^(-|[\d.,]*( ?%| ?[KMGT]?i?B)?)$/;
