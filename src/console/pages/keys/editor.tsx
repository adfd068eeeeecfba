/** The form that edits a value and its expiry. A failed save keeps the draft. */
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { Button, Field, Form, FormatPicker, useInitialFocus } from "../../components/controls.tsx";
import { ErrorNotice } from "../../components/feedback.tsx";
import { useAction } from "../../model/action.ts";
import { type Entry, remainingTtlMs } from "../../model/api.ts";
import type { Bytes } from "../../model/bytes.ts";
import { checkValueSize, createDraft, type Draft, draftBytes } from "../../model/draft.ts";
import { formatSize } from "../../model/format.ts";
import { setUnsavedEdits } from "../../model/route.ts";

interface EditorProps {
  readonly value: Bytes;
  /** The read that returned `value`. Absent for a new key. */
  readonly entry?: Entry;
  /** Fields to show above the value. */
  readonly children?: ComponentChildren;
  save(value: Bytes, ttlMs: number | undefined): Promise<void>;
  onClose(isSaved: boolean): void;
}

const hints = { FORBIDDEN: "Nothing was written. Use a token that may write this key." };
const editHints = {
  ...hints,
  PRECONDITION_FAILED:
    "Nothing was written, because the key changed after you opened it. Copy your draft, then cancel and edit again.",
};
const createHints = {
  ...hints,
  PRECONDITION_FAILED: "Nothing was written. Open the existing key to edit its value.",
};

export function Editor({ value, entry, children, save, onClose }: EditorProps) {
  const [draft, setDraft] = useState(() => createDraft(value));
  const [expiry, setExpiry] = useState(entry ? "keep" : "bucket");
  const [seconds, setSeconds] = useState("3600");
  const { run, isBusy, error } = useAction();
  const textarea = useInitialFocus<HTMLTextAreaElement>(entry !== undefined);
  useLayoutEffect(() => () => setUnsavedEdits(false), []);

  const edit = (next: Draft) => {
    setUnsavedEdits(true);
    setDraft(next);
  };
  const close = (isSaved: boolean) => {
    setUnsavedEdits(false);
    onClose(isSaved);
  };
  const loadFile = async (file: File | undefined) => {
    if (file === undefined) return;
    checkValueSize(file.size);
    edit({ format: "File", bytes: new Uint8Array(await file.arrayBuffer()) });
  };
  const ttlMs = () => {
    if (expiry === "keep" && entry) return remainingTtlMs(entry);
    if (expiry === "bucket") return undefined;
    if (expiry === "never") return Infinity;
    if (Number(seconds) > 0) return Math.ceil(Number(seconds) * 1000);
    throw new Error("The TTL must be a number of seconds above 0.");
  };
  const submit = async () => {
    const bytes = draftBytes(draft);
    checkValueSize(bytes.length);
    await save(bytes, ttlMs());
    close(true);
  };

  return (
    <Form class="stack" onSubmit={() => run(submit)}>
      {children}
      <div class="value">
        <header class="row spread wrap">
          <h3>New value</h3>
          <FormatPicker
            formats={["Text", "Escaped", "Hex", "File"]}
            selected={draft.format}
            onSelect={(format) => run(async () => setDraft(createDraft(draftBytes(draft), format)))}
          />
        </header>
        {draft.format === "Escaped" && (
          <p class="muted note">
            <code>\uXXXX</code> is saved as the character with that code.
          </p>
        )}
        {draft.format === "File" ? (
          <label class="empty">
            The value is {formatSize(draft.bytes.length)}. Choose a file to replace it.
            <input
              type="file"
              onChange={(event) => run(() => loadFile(event.currentTarget.files?.[0]))}
            />
          </label>
        ) : (
          <textarea
            ref={textarea}
            aria-label="New value"
            rows={9}
            spellcheck={false}
            autocapitalize="off"
            value={draft.text}
            onInput={(event) => edit({ ...draft, text: event.currentTarget.value })}
          />
        )}
      </div>
      <div class="row expiry">
        <label class="field">
          Expiry
          <select value={expiry} onChange={(event) => setExpiry(event.currentTarget.value)}>
            {entry && <option value="keep">Keep current expiry</option>}
            <option value="bucket">Bucket default</option>
            <option value="never">Never</option>
            <option value="custom">Set a TTL</option>
          </select>
        </label>
        {expiry === "custom" && (
          <Field label="TTL in seconds" required value={seconds} onChange={setSeconds} />
        )}
      </div>
      <ErrorNotice error={error} hints={entry ? editHints : createHints} />
      <div class="row">
        <button type="submit" class="primary" disabled={isBusy}>
          Save
        </button>
        <Button disabled={isBusy} onClick={() => close(false)}>
          Cancel
        </Button>
      </div>
    </Form>
  );
}
