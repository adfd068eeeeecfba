/**
 * Splits CSV and spreadsheet TSV into rows of cells. Each row is parsed separately, so that an
 * invalid row has an exact line number and can be skipped.
 *
 * csv-parse reads only the rows with complex quoting. One stream of csv-parse for the whole file would
 * need `relax_quotes` to accept `5" disk`, and a stray opening quote would then merge rows without an
 * error. That stream also builds an Error for every row that is wider than a title above the table.
 */

import { CsvError, parse } from "csv-parse/sync";
import type { InvalidLine } from "../data/entry-lines.ts";
import { readLineBatches } from "../data/line-reader.ts";
import { type Chunks, markLineEnds, splitLineEnd } from "./decoding.ts";
import { detectDelimiter, mayBeTsvExport, quotesHint, separatorLine } from "./detection.ts";
import { type ReadContext, structureError } from "./records.ts";

export interface Row {
  readonly line: number;
  /** Empty if the row is invalid. */
  readonly cells: readonly string[];
  readonly invalid?: InvalidLine;
}

const quotingHint =
  'write a quote inside a quoted cell as ""; for a kvctl export, use --format tsv';

const binaryRow: InvalidLine = {
  problem: "found a NUL or Ctrl-Z character; the file may be damaged or mix encodings",
  hint: "save the file as UTF-8, or name its --encoding; for a kvctl export, use --format tsv",
};

/** Limit on the cells of a row, so that they cannot exhaust the heap. */
const cellsMax = 1 << 20;
/** The lines of a quoted cell are joined in blocks of this many, which saves heap. */
const linesPerBlock = 4096;

/** Yields the rows that are not empty. Line ends within a quoted cell stay as written. */
export async function* readRows(
  chunks: Chunks,
  sample: string,
  context: ReadContext,
): AsyncGenerator<Row[]> {
  const { options, progress, recordBytesMax } = context;
  const parseRow = rowParser(sample, context);
  /** A row with a quoted cell that continues on the next line. */
  let open: { line: number; parts: string[]; bytes: number } | undefined;
  for await (const lines of readLineBatches(markLineEnds(chunks), recordBytesMax)) {
    const rows: Row[] = [];
    for (const marked of lines) {
      const line = ++progress.lineCount;
      if (line <= options.skipLines) continue;
      if (typeof marked !== "string") {
        if (open !== undefined)
          throw structureError(line, marked.problem, marked.hint ?? quotingHint);
        rows.push({ line, cells: [], invalid: marked });
        continue;
      }
      const [text, lineEnd] = splitLineEnd(marked);
      if (line === 1 && separatorLine.test(text)) continue;
      if (open !== undefined) {
        open.bytes += Buffer.byteLength(text) + lineEnd.length;
        if (open.bytes > recordBytesMax) {
          const problem = `quoted cell is not closed within the limit of ${recordBytesMax} bytes`;
          throw structureError(open.line, problem, quotingHint);
        }
      }
      // Test this line alone, as the rest of a quoted cell, to avoid quadratic reparsing.
      const mayEndRow =
        open === undefined || (text.includes('"') && parseRow(`"${text}`, line) !== undefined);
      const row = mayEndRow
        ? parseRow((open?.parts.join("") ?? "") + text, open?.line ?? line)
        : undefined;
      if (row === undefined) {
        open ??= { line, parts: [], bytes: Buffer.byteLength(text) };
        open.parts.push(text + lineEnd);
        if ((line - open.line + 1) % linesPerBlock === 0) {
          open.parts.push(open.parts.splice(-linesPerBlock).join(""));
        }
        continue;
      }
      if (open !== undefined && row.invalid !== undefined) {
        yield rows;
        throw structureError(open.line, `quote has no valid end by line ${line}`, quotingHint);
      }
      open = undefined;
      if (row.invalid !== undefined || row.cells.some(isFilled)) rows.push(row);
    }
    yield rows;
  }
  if (open !== undefined) throw structureError(open.line, "quote is never closed", quotingHint);
}

export function isFilled(cell: string): boolean {
  return cell.trim() !== "";
}

/** Counts a row's cells without allocating them. A delimiter between quotes is data. */
function countCells(text: string, delimiter: string): number {
  let count = 1;
  let isQuoted = false;
  for (let at = 0; at < text.length; at++) {
    if (text[at] === '"') isQuoted = !isQuoted;
    else if (text[at] === delimiter && !isQuoted) count += 1;
  }
  return count;
}

/** Creates a parser that returns undefined if the text ends inside a quoted cell. */
function rowParser(sample: string, { options }: ReadContext) {
  const lines = sample.split(/\r\n?|\n/).slice(options.skipLines);
  const delimiter = options.delimiter ?? detectDelimiter(lines.join("\n"), options.skipLines + 1);
  const unquotedCells = lines
    .flatMap((line) =>
      line
        .replace(/"[^"]*"/g, "")
        .split(delimiter)
        .slice(1),
    )
    .filter((cell) => cell !== "");
  const mayBeExport = options.format === undefined && mayBeTsvExport(sample);
  // A space after every delimiter, as in `a, b`, is layout and not data.
  const isPadded =
    delimiter !== "\t" &&
    unquotedCells.length > 1 &&
    unquotedCells.every((cell) => cell.startsWith(" "));
  const trim = options.trim || isPadded;
  const parseQuoted = (text: string, line: number, isRelaxed: boolean): Row | undefined => {
    try {
      const settings = { delimiter, trim, record_delimiter: "\n", relax_quotes: isRelaxed };
      return { line, cells: parse(text, settings)[0] ?? [] };
    } catch (error) {
      if (!(error instanceof CsvError)) throw error;
      if (error.code === "CSV_QUOTE_NOT_CLOSED") return undefined;
      // A quote inside an unquoted cell, as in `5" disk`, is data.
      if (error.code === "INVALID_OPENING_QUOTE" && !isRelaxed)
        return parseQuoted(text, line, true);
      const invalid = { problem: "unexpected text after a closing quote", hint: quotingHint };
      return { line, cells: [], invalid };
    }
  };
  return (text: string, line: number): Row | undefined => {
    if (text.includes("\0") || text.endsWith("\x1a"))
      return { line, cells: [], invalid: binaryRow };
    const pieces = text.split(delimiter, cellsMax + 1);
    if (pieces.length > cellsMax) {
      if (countCells(text, delimiter) <= cellsMax) return parseQuoted(text, line, false);
      return { line, cells: [], invalid: { problem: `row has more than ${cellsMax} cells` } };
    }
    const cells = trim ? pieces.map((cell) => cell.trim()) : pieces;
    if (!cells.some((cell) => cell.startsWith('"'))) return { line, cells };
    // A spreadsheet has no reason to quote only this value, but an exported JSON string looks so.
    if (mayBeExport && /^[^"\t]*\t"[^"\t\n]*"$/.test(text)) {
      const invalid = { problem: "the quotes around the value may be data", hint: quotesHint };
      return { line, cells: [], invalid };
    }
    // Creating a parser costs more than storing the row, so unquote simple cells directly.
    if (cells.every((cell) => /^("[^"]*"|[^"]*)$/.test(cell))) {
      return {
        line,
        cells: cells.map((cell) => (cell.startsWith('"') ? cell.slice(1, -1) : cell)),
      };
    }
    return parseQuoted(text, line, false);
  };
}
