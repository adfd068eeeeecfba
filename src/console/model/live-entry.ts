/** Reads one key, and keeps it current. */
import { useRef, useState } from "preact/hooks";
import { type Entry, type KeyName, readKey } from "./api.ts";
import { isSameValues } from "./bytes.ts";
import { useWatch } from "./watch.ts";

/** `onChange` is called when other values replace the displayed ones, except by `reload`. */
export function useLiveEntry(name: KeyName, onChange: () => void) {
  const [entry, setEntry] = useState<Entry>();
  const [error, setError] = useState<unknown>();
  const shown = useRef<Entry | undefined>(undefined);
  /** Counts events and reads. A read is discarded if a later one, or an event, has overtaken it. */
  const sequence = useRef(0);
  const show = (next: Entry | undefined) => {
    if (shown.current && next && !hasSameValues(shown.current, next)) onChange();
    shown.current = next;
    setEntry(next);
    setError(undefined);
  };
  const read = async () => {
    const current = ++sequence.current;
    const fresh = await readKey(name);
    if (current === sequence.current) show(fresh);
  };
  /** An event lacks the write times of siblings. Its values stay, because a read may be older. */
  const addWriteTimes = async (changed: Entry) => {
    const fresh = await readKey(name).catch(() => undefined);
    if (fresh && shown.current === changed && hasSameValues(changed, fresh)) show(fresh);
  };
  const { status, restart } = useWatch(
    { bucket: name.bucket, key: name.key },
    {
      onChanges: ([change]) => {
        const { entry: changed } = change!;
        const { current } = shown;
        const writtenAt = current && hasSameValues(current, changed) ? current.writtenAt : [];
        const next = { ...changed, writtenAt };
        sequence.current += 1;
        show(next);
        if (next.values.length > 1) void addWriteTimes(next);
      },
      // The page already reports an unreachable node.
      poll: () => read().catch(() => {}),
    },
  );
  /** Discards the displayed entry first, so that a failed read leaves no outdated context. */
  const reload = () => {
    // An event from before the user's own write must not follow the read.
    if (shown.current !== undefined || status.type === "refused") restart();
    show(undefined);
    return read().catch((cause: unknown) => setError(shown.current ? undefined : cause));
  };
  return { entry, error, status, reload };
}

function hasSameValues(a: Entry, b: Entry): boolean {
  return a.version === b.version && isSameValues(a.values, b.values);
}
