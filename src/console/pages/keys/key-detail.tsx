/**
 * Shows a key's current value or siblings. A write sends the context or version of the values that
 * were displayed when the user began it.
 */

import { useEffect, useMemo, useState } from "preact/hooks";
import type { BucketResolver } from "../../../core/ring/ring-state.ts";
import { isPnCounter } from "../../../core/updates/counter.ts";
import { decodeCollection, valueTypeOf } from "../../../core/updates/value-type.ts";
import { Button, useInitialFocus } from "../../components/controls.tsx";
import { Empty, ErrorNotice, Loading, Notice } from "../../components/feedback.tsx";
import { useAction } from "../../model/action.ts";
import { deleteKey, type Entry, type KeyName, remainingTtlMs, writeKey } from "../../model/api.ts";
import type { Bytes } from "../../model/bytes.ts";
import { formatNumber, formatTime } from "../../model/format.ts";
import { escapeText } from "../../model/invisible.ts";
import { hasSameValues, useLiveEntry } from "../../model/live-entry.ts";
import { Editor } from "./editor.tsx";
import { ValueView } from "./value-view.tsx";
import { WatchNotice } from "./watch-notice.tsx";

interface KeyDetailProps {
  readonly name: KeyName;
  readonly resolver: BucketResolver;
  readonly isConsistent: boolean;
}

const hints = {
  PRECONDITION_FAILED:
    "Nothing was deleted, because the key changed after you opened it. Reload it.",
};

export function KeyDetail({ name, resolver, isConsistent }: KeyDetailProps) {
  const [edited, setEdited] = useState<{ value: Bytes; entry: Entry }>();
  const [isSaving, setIsSaving] = useState(false);
  const [confirmation, setConfirmation] = useState("");
  const live = useLiveEntry(name, () => setConfirmation(""));
  const { entry, status } = live;
  const hasChanged = useMemo(
    // During a save, the change may be the user's own.
    () => !isSaving && !!edited && !!entry && !hasSameValues(edited.entry, entry),
    [isSaving, edited, entry],
  );
  const { run, isBusy, error = live.error } = useAction();
  const heading = useInitialFocus<HTMLHeadingElement>(edited === undefined);
  const count = entry?.values.length ?? 0;
  const { type, number } = useMemo(() => valueTypeOf(entry?.values ?? []), [entry]);
  const total = type === "counter" ? number : undefined;
  // The siblings of a counter add up, so keeping only one would lose counts.
  const hasConflict = count > 1 && total === undefined;

  const reload = (message = "") => {
    setConfirmation(message);
    return live.reload();
  };
  const save = async (read: Entry, value: Bytes, ttlMs: number | undefined) => {
    setIsSaving(true);
    await writeKey(name, value, read, ttlMs).finally(() => setIsSaving(false));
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
    setEdited(undefined);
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
        {!edited && (
          <Button disabled={isBusy} onClick={() => run(reload)}>
            Reload
          </Button>
        )}
        {!edited && entry && count > 0 && (
          <Button class="danger" disabled={isBusy} onClick={() => run(() => remove(entry))}>
            Delete
          </Button>
        )}
      </header>
      {!edited && confirmation && <Notice tone="good">{confirmation}</Notice>}
      {!edited && <ErrorNotice error={error} hints={hints} />}
      {!entry && !error && <Loading>Reading the key…</Loading>}
      {entry && <WatchNotice status={status} />}
      {hasChanged && (
        <Notice tone="warning">
          <strong>
            This key {count === 0 ? "was deleted or expired" : "changed"} during your edit.
          </strong>{" "}
          {describeSave(isConsistent, resolver, count)}
        </Notice>
      )}
      {entry?.isDegraded && (
        <Notice tone="warning">This read was degraded and may miss recent writes.</Notice>
      )}
      {hasConflict && !hasChanged && (
        <Notice tone="warning">
          <strong>{count} siblings.</strong> These values were written concurrently. Saving one
          replaces them all.
        </Notice>
      )}
      {entry && count === 0 && !edited && (
        <Empty title="Key not found">It was deleted, has expired or was never written.</Empty>
      )}
      {entry && count > 0 && (!edited || hasChanged || count > 1) && (
        <div class="values">
          {entry.values.map((value, i) => (
            <ValueView
              key={i}
              title={count > 1 ? `Sibling ${i + 1}` : edited ? "Current value" : "Value"}
              value={value}
              note={describeWrite(entry, i)}
            >
              {!edited && hasConflict && (
                <Button
                  class="primary"
                  disabled={isBusy}
                  onClick={() => run(() => keepSibling(entry, value))}
                >
                  Keep this value
                </Button>
              )}
              {!edited && total === undefined && (
                <EditButton
                  value={value}
                  disabled={isBusy}
                  onEdit={() => setEdited({ value, entry })}
                />
              )}
            </ValueView>
          ))}
        </div>
      )}
      {edited && (
        <Editor
          entry={edited.entry}
          value={edited.value}
          save={(value, ttlMs) => save(edited.entry, value, ttlMs)}
          onClose={closeEditor}
        />
      )}
    </section>
  );
}

/** The editor writes raw bytes, which for a collection or a counter are not what is displayed. */
function EditButton(props: { value: Bytes; disabled: boolean; onEdit(): void }) {
  const { value, disabled, onEdit } = props;
  const isEditable = useMemo(() => !isPnCounter(value) && !decodeCollection(value), [value]);
  if (!isEditable) return null;
  return (
    <Button disabled={disabled} onClick={onEdit}>
      Edit
    </Button>
  );
}

/** Says what saving an edit of an outdated value does. */
function describeSave(isConsistent: boolean, resolver: BucketResolver, count: number): string {
  if (isConsistent) return "Saving will fail. Copy your draft, then cancel and edit again.";
  if (count === 0) return "Saving creates it again.";
  if (resolver === "siblings") return "Saving keeps the other write as a sibling of yours.";
  return resolver === "lww"
    ? "Saving replaces the other write, because the last write wins."
    : `Saving merges your value with the other write, by the ${resolver} resolver.`;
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
