/** A table that shows every column at any width. */
import type { ComponentChildren } from "preact";

export interface Column<Row> {
  readonly title: string;
  readonly isNumber?: boolean;
  cell(row: Row): ComponentChildren;
}

interface TableProps<Row> {
  /** On a narrow screen, each row of a `wide` table becomes a block of labelled values. */
  readonly class?: string;
  readonly columns: readonly Column<Row>[];
  readonly rows: readonly Row[];
  keyOf(row: Row): string | number;
}

export function Table<Row>({ class: className, columns, rows, keyOf }: TableProps<Row>) {
  return (
    <table class={className}>
      <thead>
        <tr>
          {columns.map(({ title, isNumber }) => (
            <th key={title} class={isNumber ? "number" : ""}>
              {title}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row) => (
          <tr key={keyOf(row)}>
            {columns.map(({ title, isNumber, cell }) => (
              <td key={title} class={isNumber ? "number" : ""} data-label={title}>
                {cell(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
