/** Creates a key. It refuses to overwrite an existing one. */

import { useState } from "preact/hooks";
import { Field } from "../../components/controls.tsx";
import { fetchRing, readKey, writeKey } from "../../model/api.ts";
import { type Bytes, formatKey, parseKey } from "../../model/bytes.ts";
import { escapeText } from "../../model/invisible.ts";
import { navigate, type Route } from "../../model/route.ts";
import { Editor } from "./editor.tsx";

interface NewKeyProps {
  readonly route: Route;
  onCreated(): void;
}

export function NewKey({ route, onCreated }: NewKeyProps) {
  const [key, setKey] = useState(route.prefix);
  const target = { ...route, page: "keys", key: formatKey(parseKey(key)) };
  const create = async (value: Bytes, ttlMs: number | undefined) => {
    // The polled ring may be older than the bucket.
    const { buckets } = await fetchRing();
    const isConsistent =
      buckets.find(({ name }) => name === route.bucket)?.consistency !== undefined;
    const replaced = isConsistent ? "absent" : await readKey(target);
    if (replaced !== "absent" && replaced.values.length > 0)
      throw new Error("This key already exists. Open it to edit its value.");
    await writeKey(target, value, replaced, ttlMs);
    onCreated();
  };
  return (
    <section class="card">
      <h2>New key in {escapeText(route.bucket) || "the default bucket"}</h2>
      <Editor
        value={new Uint8Array()}
        save={create}
        onClose={(isSaved) => navigate(isSaved ? target : { ...target, key: "" })}
      >
        <Field
          label="Key"
          placeholder="Text, with %FF for a raw byte"
          required
          takesFocus
          value={key}
          onChange={setKey}
        />
      </Editor>
    </section>
  );
}
