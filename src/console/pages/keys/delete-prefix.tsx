/** Deletes all keys with the listed prefix, after the user has typed that prefix again. */

import { useState } from "preact/hooks";
import { Button, Field, Form } from "../../components/controls.tsx";
import { deletePrefix } from "../../model/api.ts";
import { escapeText } from "../../model/invisible.ts";
import type { Route } from "../../model/route.ts";

export type DeleteResult = { readonly deleted: number } | { readonly error: unknown };

interface DeletePrefixProps {
  readonly route: Route;
  /** Describes the number of keys, as in "about 100 keys". Undefined if it is unknown. */
  readonly total: string | undefined;
  onDone(result: DeleteResult): void;
}

export function DeletePrefix({ route: { bucket, prefix }, total, onDone }: DeletePrefixProps) {
  const [typed, setTyped] = useState<string>();
  const [isBusy, setIsBusy] = useState(false);
  if (typed === undefined) {
    return (
      <Button class="danger" onClick={() => setTyped("")}>
        Delete all with this prefix
      </Button>
    );
  }
  const canDelete = typed === prefix && !isBusy;
  const submit = () => {
    if (!canDelete) return;
    setIsBusy(true);
    deletePrefix(bucket, prefix).then(
      (deleted) => onDone({ deleted }),
      (error: unknown) => onDone({ error }),
    );
  };
  return (
    <Form class="stack notice danger" onSubmit={submit}>
      <p>
        <strong>Delete {total ?? "all keys with this prefix"}?</strong> This deletes every key that
        starts with <code class="literal">{prefix}</code> in{" "}
        {bucket === "" ? "the default bucket" : <code class="literal">{escapeText(bucket)}</code>},
        including those in folders, and cannot be undone.
      </p>
      <Field label="Type the prefix to confirm" value={typed} onChange={setTyped} takesFocus />
      {isBusy && <p class="muted">Closing or reloading this page stops the deletion.</p>}
      <div class="row">
        <button type="submit" class="danger" disabled={!canDelete}>
          {isBusy ? "Deleting…" : "Delete keys"}
        </button>
        <Button class="neutral" disabled={isBusy} onClick={() => setTyped(undefined)}>
          Cancel
        </Button>
      </div>
    </Form>
  );
}
