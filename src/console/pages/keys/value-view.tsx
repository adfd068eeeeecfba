/** Displays one value as text, JSON or hex, or a Redis collection by its type. */
import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { Button, FormatPicker } from "../../components/controls.tsx";
import {
  type Bytes,
  decodeCollection,
  decodeText,
  hexDump,
  indentJson,
} from "../../model/bytes.ts";
import { formatNumber, formatSize } from "../../model/format.ts";

/** Longer text is truncated until the user asks for all of it, because its layout is slow. */
const previewLength = 32_768;

export function ValueView({
  title,
  value,
  note,
  children,
}: {
  title: string;
  value: Bytes;
  note: string | undefined;
  children: ComponentChildren;
}) {
  const text = useMemo(() => decodeText(value), [value]);
  const collection = useMemo(() => decodeCollection(value), [value]);
  const json = useMemo(() => indentJson(collection?.json ?? text ?? ""), [collection, text]);
  const formats = ["Hex"];
  if (text !== undefined) formats.unshift("Text");
  if (json !== undefined) formats.unshift(collection?.name ?? "JSON");
  const [format, setFormat] = useState(formats[0]!);
  const [limit, setLimit] = useState(previewLength);
  const content = useMemo(() => {
    if (format === "Hex") return hexDump(value.subarray(0, limit));
    return (format === "Text" ? text : json) ?? "";
  }, [value, text, json, format, limit]);
  return (
    <article class="value" aria-label={title}>
      <header class="row">
        <h3>{title}</h3>
        <span class="muted grow">
          {collection &&
            `${formatNumber(collection.count)} ${collection.count === 1 ? "element" : "elements"} · `}
          {formatSize(value.length)}
        </span>
        <FormatPicker formats={formats} selected={format} onSelect={setFormat} />
      </header>
      {note && <p class="muted note">{note}</p>}
      <pre class={format === "Hex" ? "hex" : ""}>{content.slice(0, limit)}</pre>
      <footer class="row wrap">
        {children}
        <Button onClick={() => download(value)}>Download</Button>
        {content.length > limit && (
          <>
            <Button onClick={() => setLimit(Infinity)}>Show all</Button>
            <span class="muted">Preview truncated</span>
          </>
        )}
      </footer>
    </article>
  );
}

function download(value: Bytes): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([value], { type: "application/octet-stream" }));
  link.download = "value.bin";
  link.click();
  URL.revokeObjectURL(link.href);
}
