/** The paginated list of keys in a bucket that start with a prefix. */
import { useEffect, useRef, useState } from "preact/hooks";
import { Button } from "../../components/controls.tsx";
import { Empty, ErrorNotice, Loading } from "../../components/feedback.tsx";
import { useAction } from "../../model/action.ts";
import { type KeyPage, listKeys } from "../../model/api.ts";
import { plural } from "../../model/format.ts";
import { type Route, routeHref } from "../../model/route.ts";

const keysPerLoad = 100;
const collator = new Intl.Collator("en", { numeric: true });
const hints = { FORBIDDEN: "Enter a bucket and a prefix that your token allows." };

export function KeyList({ route }: { route: Route }) {
  const [{ keys, next }, setListing] = useState<KeyPage>({ keys: [], next: "" });
  const { run, isBusy, error } = useAction();
  const isMounted = useRef(true);
  const loadMore = async () => {
    let loaded = keys;
    let cursor = next;
    // A page may be short or empty before the end of the listing.
    while (isMounted.current && cursor !== null && loaded.length < keys.length + keysPerLoad) {
      const page = await listKeys(route.bucket, route.prefix, cursor);
      loaded = [...loaded, ...page.keys];
      cursor = page.next;
      // Sort only a complete listing. A sorted partial one would suggest that keys are missing.
      setListing({
        keys: cursor === null ? loaded.toSorted(collator.compare) : loaded,
        next: cursor,
      });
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
        {route.prefix ? "No key starts with this prefix." : "This bucket is empty."}
      </Empty>
    );
  }
  return (
    <>
      <ul class="key-list">
        {keys.map((key) => (
          <li key={key}>
            <a
              href={routeHref({ ...route, page: "keys", key })}
              title={key}
              aria-current={key === route.key}
            >
              {key}
            </a>
          </li>
        ))}
      </ul>
      <ErrorNotice error={error} />
      <footer class="row spread muted">
        {plural(keys.length, "key")}
        {next !== null && ", in ring order"}
        {next !== null && (
          <Button disabled={isBusy} onClick={() => run(loadMore)}>
            {isBusy ? "Loading…" : "Load more"}
          </Button>
        )}
      </footer>
    </>
  );
}
