/** The keys of a bucket that start with a prefix, in order, with their sizes and TTLs. It is live. */
import { useEffect, useReducer, useRef, useState } from "preact/hooks";
import { Button } from "../../components/controls.tsx";
import { Empty, ErrorNotice, Loading } from "../../components/feedback.tsx";
import { type Column, Table } from "../../components/table.tsx";
import { useAction } from "../../model/action.ts";
import { ApiError, countKeys, type ListedKey } from "../../model/api.ts";
import {
  formatDuration,
  formatKnown,
  formatNumber,
  formatSize,
  plural,
  typeNames,
} from "../../model/format.ts";
import { KeyListing } from "../../model/key-listing.ts";
import { pollIntervalMs } from "../../model/polling.ts";
import { type Route, routeHref } from "../../model/route.ts";
import { useWatch } from "../../model/watch.ts";
import { DeletePrefix, type DeleteResult } from "./delete-prefix.tsx";
import { WatchNotice } from "./watch-notice.tsx";

interface KeyListProps {
  readonly route: Route;
  /** The approximate number of keys in the whole bucket, if it is known. */
  readonly bucketKeys: number | undefined;
  /** Called after a deletion by prefix, also after one that failed part of the way. */
  onDeleted(result: DeleteResult): void;
}

/** setTimeout fires at once for a delay above 2^31 ms. */
const timerMsMax = 86_400_000;
const hints = { FORBIDDEN: "Enter a bucket and a prefix that your token allows." };

export function KeyList({ route, bucketKeys, onDeleted }: KeyListProps) {
  const { bucket, prefix } = route;
  const [, render] = useReducer<number, void>((count) => count + 1, 0);
  const [listing] = useState(() => new KeyListing(bucket, prefix, render));
  const { rows, hasMore, revision } = listing;
  const { status } = useWatch({ bucket, prefix }, listing);
  const [counted, setCounted] = useState<{ keys: number; isComplete: boolean; revision: number }>();
  const { run, isBusy, error } = useAction();
  const isMounted = useRef(true);
  const countAll = async () => {
    for await (const progress of countKeys(bucket, prefix)) {
      if (!isMounted.current) return;
      setCounted({ ...progress, revision });
    }
  };
  useEffect(() => {
    void listing.poll();
    return () => {
      isMounted.current = false;
      listing.close();
    };
  }, []);
  // The watch reports the expiry only of keys that it has delivered, so list again when one is due.
  const expiresAt = rows.reduce((min, row) => Math.min(min, row.expiresAt ?? min), Infinity);
  const isForbidden = listing.error instanceof ApiError && listing.error.code === "FORBIDDEN";
  const relistAt = listing.error !== undefined && !isForbidden ? 0 : expiresAt;
  const [relistCount, setRelistCount] = useState(0);
  useEffect(() => {
    if (relistAt === Infinity || status.type === "polling" || status.type === "refused") return;
    const timer = setTimeout(
      async () => {
        if (!document.hidden) await listing.poll();
        setRelistCount(relistCount + 1);
      },
      Math.min(Math.max(relistAt - Date.now(), pollIntervalMs), timerMsMax),
    );
    return () => clearTimeout(timer);
  }, [relistAt, relistCount, status.type]);

  if (rows.length === 0) {
    if (listing.error) return <ErrorNotice error={listing.error} hints={hints} />;
    if (hasMore) return <Loading>Listing keys…</Loading>;
    return (
      <>
        <Empty title="No keys">
          {prefix ? "No key starts with this prefix." : "This bucket is empty."}
        </Empty>
        <WatchNotice status={status} />
      </>
    );
  }
  const estimate = prefix === "" && (bucketKeys ?? 0) >= rows.length ? bucketKeys : undefined;
  const isCounted = counted?.isComplete && counted.revision === revision;
  const countedKeys = plural(Math.max(rows.length, counted?.keys ?? 0), "key");
  let total = `at least ${countedKeys}`;
  if (!hasMore) total = plural(rows.length, "key");
  else if (isCounted) total = countedKeys;
  else if (estimate !== undefined) total = `about ${plural(estimate, "key")}`;
  else if (counted?.isComplete) total = `about ${countedKeys}`;
  return (
    <>
      <div class="key-list">
        <Table columns={columnsOf(route)} rows={rows} keyOf={({ key }) => key} />
      </div>
      <ErrorNotice error={error ?? listing.error} />
      <WatchNotice status={status} />
      <footer class="row wrap muted">
        <span class="grow">{hasMore ? `${formatNumber(rows.length)} of ${total}` : total}</span>
        {hasMore && estimate === undefined && !isCounted && (
          <Button disabled={isBusy} onClick={() => run(countAll)}>
            Count
          </Button>
        )}
        {hasMore && (
          <Button disabled={isBusy} onClick={() => run(() => listing.loadMore())}>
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
