/** Shows a key's value or siblings. Every write sends the context or version of the displayed read. */

import { useEffect, useMemo, useState } from "preact/hooks";
import type { BucketResolver } from "../../../core/ring/ring-state.ts";
import { isPnCounter } from "../../../core/updates/counter.ts";
import { decodeCollection, valueTypeOf } from "../../../core/updates/value-type.ts";
import { Button, useInitialFocus } from "../../components/controls.tsx";
import { Empty, ErrorNotice, Loading, Notice } from "../../components/feedback.tsx";
import { useAction } from "../../model/action.ts";
import {
  deleteKey,
  type Entry,
  type KeyName,
  readKey,
  remainingTtlMs,
  writeKey,
} from "../../model/api.ts";
import type { Bytes } from "../../model/bytes.ts";
import { formatNumber, formatTime } from "../../model/format.ts";
import { escapeText } from "../../model/invisible.ts";
import { Editor } from "./editor.tsx";
import { ValueView } from "./value-view.tsx";

interface KeyDetailProps {
  readonly name: KeyName;
  readonly resolver: BucketResolver;
  readonly isConsistent: boolean;
  onRead(entry: Entry): void;
  onExistenceChange(): void;
}

const hints = {
  PRECONDITION_FAILED:
    "Nothing was deleted, because the key changed after you opened it. Reload it.",
};

export function KeyDetail({
  name,
  resolver,
  isConsistent,
  onRead,
  onExistenceChange,
}: KeyDetailProps) {
  const [entry, setEntry] = useState<Entry>();
  const [editedValue, setEditedValue] = useState<Bytes>();
  const [confirmation, setConfirmation] = useState("");
  const { run, isBusy, error } = useAction();
  const heading = useInitialFocus<HTMLHeadingElement>(editedValue === undefined);
  const count = entry?.values.length ?? 0;
  const { type, number } = useMemo(() => valueTypeOf(entry?.values ?? []), [entry]);
  const total = type === "counter" ? number : undefined;
  // The siblings of a counter add up, so keeping only one would lose counts.
  const hasConflict = count > 1 && total === undefined;

  /** Discards the displayed entry first, so that a failed read leaves no outdated context. */
  const reload = async (message = "") => {
    setConfirmation(message);
    setEntry(undefined);
    const fresh = await readKey(name);
    setEntry(fresh);
    onRead(fresh);
    if (entry && (count === 0) !== (fresh.values.length === 0)) onExistenceChange();
  };
  const keepSibling = async (read: Entry, value: Bytes) => {
    setConfirmation("");
    await writeKey(name, value, read, remainingTtlMs(read));
    await reload("Saved.");
  };
  const remove = async (read: Entry) => {
    if (!confirm(`Delete "${name.key}"? This cannot be undone.`)) return;
    setConfirmation("");
    await deleteKey(name, read);
    await reload("Deleted the values that were displayed.");
  };
  const closeEditor = (isSaved: boolean) => {
    setEditedValue(undefined);
    run(() => reload(isSaved ? "Saved." : ""));
  };
  useEffect(() => run(reload), []);

  return (
    <section class="card" aria-label="Selected key">
      <header class="row wrap">
        <div class="key-heading">
          <h2 class="key-name" ref={heading} tabIndex={-1}>
            {name.key}
          </h2>
          <p class="muted">
            {escapeText(name.bucket) || "Default bucket"}
            {isConsistent && " · consistent"}
            {resolver !== "siblings" && ` · ${resolver} resolver`}
            {entry && count > 0 && ` · ${describeExpiry(entry)}`}
          </p>
          {entry?.version && (
            <p class="muted">
              Version <code>{entry.version}</code>
            </p>
          )}
          {total !== undefined && (
            <p>
              Counter: <strong>{formatNumber(total)}</strong>
            </p>
          )}
        </div>
        {!editedValue && (
          <Button disabled={isBusy} onClick={() => run(reload)}>
            Reload
          </Button>
        )}
        {!editedValue && entry && count > 0 && (
          <Button class="danger" disabled={isBusy} onClick={() => run(() => remove(entry))}>
            Delete
          </Button>
        )}
      </header>
      {!editedValue && confirmation && <Notice tone="good">{confirmation}</Notice>}
      {!editedValue && <ErrorNotice error={error} hints={hints} />}
      {!entry && !error && <Loading>Reading the key…</Loading>}
      {entry?.isDegraded && (
        <Notice tone="warning">This read was degraded and may miss recent writes.</Notice>
      )}
      {hasConflict && (
        <Notice tone="warning">
          <strong>{count} siblings.</strong> These values were written concurrently. Saving one
          replaces them all.
        </Notice>
      )}
      {entry && count === 0 && (
        <Empty title="Key not found">It was deleted, has expired or was never written.</Empty>
      )}
      {entry && (!editedValue || count > 1) && (
        <div class="values">
          {entry.values.map((value, i) => (
            <ValueView
              key={i}
              title={count > 1 ? `Sibling ${i + 1}` : "Value"}
              value={value}
              note={describeWrite(entry, i)}
            >
              {!editedValue && hasConflict && (
                <Button
                  class="primary"
                  disabled={isBusy}
                  onClick={() => run(() => keepSibling(entry, value))}
                >
                  Keep this value
                </Button>
              )}
              {!editedValue && total === undefined && (
                <EditButton value={value} disabled={isBusy} onEdit={setEditedValue} />
              )}
            </ValueView>
          ))}
        </div>
      )}
      {entry && editedValue && (
        <Editor
          entry={entry}
          value={editedValue}
          save={(value, ttlMs) => writeKey(name, value, entry, ttlMs)}
          onClose={closeEditor}
        />
      )}
    </section>
  );
}

/** The editor writes raw bytes, which for a collection or a counter are not what is displayed. */
function EditButton(props: { value: Bytes; disabled: boolean; onEdit(value: Bytes): void }) {
  const { value, disabled, onEdit } = props;
  const isEditable = useMemo(() => !isPnCounter(value) && !decodeCollection(value), [value]);
  if (!isEditable) return null;
  return (
    <Button disabled={disabled} onClick={() => onEdit(value)}>
      Edit
    </Button>
  );
}

function describeWrite({ writtenAt }: Entry, sibling: number): string | undefined {
  const time = writtenAt[sibling];
  if (!time) return undefined;
  const isNewest = writtenAt.every((other, i) => i === sibling || other < time);
  const ms = String(time % 1000).padStart(3, "0");
  return `Written ${formatTime(time)}.${ms}${isNewest ? " (newest)" : ""}`;
}

function describeExpiry({ expiresAt }: Entry): string {
  if (expiresAt === undefined) return "expiry unknown";
  return expiresAt === Infinity ? "no expiry" : `expires ${new Date(expiresAt).toLocaleString()}`;
}
