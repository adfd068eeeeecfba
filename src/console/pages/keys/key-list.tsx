/** The keys of a bucket that start with a prefix, in order, with their sizes and TTLs. */
import { useEffect, useRef, useState } from "preact/hooks";
import { Button } from "../../components/controls.tsx";
import { Empty, ErrorNotice, Loading } from "../../components/feedback.tsx";
import { type Column, Table } from "../../components/table.tsx";
import { useAction } from "../../model/action.ts";
import { countKeys, type KeyPage, type ListedKey, listKeys } from "../../model/api.ts";
import {
  formatDuration,
  formatKnown,
  formatNumber,
  formatSize,
  plural,
  typeNames,
} from "../../model/format.ts";
import { type Route, routeHref } from "../../model/route.ts";
import { DeletePrefix, type DeleteResult } from "./delete-prefix.tsx";

interface KeyListProps {
  readonly route: Route;
  /** The approximate number of keys in the whole bucket, if it is known. */
  readonly bucketKeys: number | undefined;
  /** Keys that were read after the listing. They replace their rows, so that an edit shows. */
  readonly rereadKeys: ReadonlyMap<string, ListedKey>;
  /** Called after a deletion by prefix, also after one that failed part of the way. */
  onDeleted(result: DeleteResult): void;
}

const keysPerLoad = 100;
const hints = { FORBIDDEN: "Enter a bucket and a prefix that your token allows." };

export function KeyList({ route, bucketKeys, rereadKeys, onDeleted }: KeyListProps) {
  const { bucket, prefix } = route;
  const [{ keys, next }, setListing] = useState<KeyPage>({ keys: [], next: "" });
  const [counted, setCounted] = useState<{ keys: number; isComplete: boolean }>();
  const { run, isBusy, error } = useAction();
  const isMounted = useRef(true);
  const loadMore = async () => {
    let loaded = keys;
    let cursor = next;
    // A page may be short or empty before the end of the listing.
    while (isMounted.current && cursor !== null && loaded.length < keys.length + keysPerLoad) {
      const page = await listKeys(bucket, prefix, cursor);
      loaded = [...loaded, ...page.keys];
      cursor = page.next;
      setListing({ keys: loaded, next: cursor });
    }
  };
  const countAll = async () => {
    for await (const progress of countKeys(bucket, prefix)) {
      if (!isMounted.current) return;
      setCounted(progress);
    }
  };
  useEffect(() => {
    run(loadMore);
    return () => {
      isMounted.current = false;
    };
  }, []);

  if (keys.length === 0) {
    if (error) return <ErrorNotice error={error} hints={hints} />;
    if (next !== null) return <Loading>Listing keys…</Loading>;
    return (
      <Empty title="No keys">
        {prefix ? "No key starts with this prefix." : "This bucket is empty."}
      </Empty>
    );
  }
  const estimate = prefix === "" && (bucketKeys ?? 0) >= keys.length ? bucketKeys : undefined;
  let total = `at least ${plural(Math.max(keys.length, counted?.keys ?? 0), "key")}`;
  if (next === null) total = plural(keys.length, "key");
  else if (counted?.isComplete) total = plural(counted.keys, "key");
  else if (estimate !== undefined) total = `about ${plural(estimate, "key")}`;
  return (
    <>
      <div class="key-list">
        <Table
          columns={columnsOf(route)}
          rows={keys.map((row) => rereadKeys.get(row.key) ?? row)}
          keyOf={({ key }) => key}
        />
      </div>
      <ErrorNotice error={error} />
      <footer class="row wrap muted">
        <span class="grow">
          {next === null ? total : `${formatNumber(keys.length)} of ${total}`}
        </span>
        {next !== null && estimate === undefined && !counted?.isComplete && (
          <Button disabled={isBusy} onClick={() => run(countAll)}>
            Count
          </Button>
        )}
        {next !== null && (
          <Button disabled={isBusy} onClick={() => run(loadMore)}>
            Load more
          </Button>
        )}
      </footer>
      {prefix !== "" && <DeletePrefix route={route} total={total} onDone={onDeleted} />}
    </>
  );
}

function columnsOf(route: Route): Column<ListedKey>[] {
  return [
    {
      title: "Key",
      cell: ({ key }) => (
        <a
          href={routeHref({ ...route, page: "keys", key })}
          title={key}
          aria-current={key === route.key}
        >
          {key}
        </a>
      ),
    },
    { title: "Type", cell: (row) => <KeyType row={row} /> },
    { title: "Size", isNumber: true, cell: ({ bytes }) => formatKnown(bytes, formatSize) },
    { title: "TTL", isNumber: true, cell: formatTtl },
  ];
}

function KeyType({ row: { type, number, siblings = 1 } }: { row: ListedKey }) {
  if (type === undefined)
    return siblings > 1 ? <span class="badge warning">{siblings} siblings</span> : <>–</>;
  return (
    <>
      {typeNames[type]}
      {number !== undefined && <strong> {formatNumber(number)}</strong>}
    </>
  );
}

function formatTtl({ expiresAt }: ListedKey): string {
  if (expiresAt === undefined) return "None";
  return expiresAt > Date.now() ? formatDuration(expiresAt - Date.now()) : "Expired";
}
