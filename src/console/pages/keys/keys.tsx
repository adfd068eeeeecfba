/** The Keys page: a filter and the key list beside the selected key. */
import { useLayoutEffect, useState } from "preact/hooks";
import { Button, Field, Form } from "../../components/controls.tsx";
import { Empty } from "../../components/feedback.tsx";
import { Owners, Ring } from "../../components/ring.tsx";
import { fetchBucketNames } from "../../model/api.ts";
import type { Cluster } from "../../model/health.ts";
import { usePolling } from "../../model/polling.ts";
import { navigate, type Route } from "../../model/route.ts";
import { KeyDetail } from "./key-detail.tsx";
import { KeyList } from "./key-list.tsx";
import { NewKey } from "./new-key.tsx";

export function Keys({ route, cluster }: { route: Route; cluster: Cluster | undefined }) {
  const { page, bucket, prefix, key } = route;
  const [listVersion, setListVersion] = useState(0);
  const reloadList = () => setListVersion((version) => version + 1);
  const buckets = cluster?.ring.buckets ?? [];
  const resolver = buckets.find(({ name }) => name === bucket)?.resolver ?? "siblings";
  // Each `key` attribute remounts a component when its input changes, which discards late responses.
  return (
    <>
      <header class="row spread">
        <h1>Keys</h1>
        <Button class="primary" onClick={() => navigate({ ...route, page: "new", key: "" })}>
          New key
        </Button>
      </header>
      <div class="keys">
        <section class="card" aria-label="Key list">
          <Filter route={route} onReload={reloadList} />
          <KeyList key={JSON.stringify([bucket, prefix, listVersion])} route={route} />
        </section>
        <div class="stack" key={JSON.stringify([bucket, key])}>
          {page === "new" && <NewKey route={route} onCreated={reloadList} />}
          {page === "keys" && key === "" && (
            <div class="card">
              <Empty title="No key selected">Select a key to see its value and its owners.</Empty>
            </div>
          )}
          {key !== "" && (
            <KeyDetail name={route} resolver={resolver} onExistenceChange={reloadList} />
          )}
          {key !== "" && cluster && (
            <section class="card placement">
              <Ring cluster={cluster} selected={route} />
              <div class="stack grow">
                <header>
                  <h2>Owners</h2>
                  <p class="muted">The nodes that store this key, in preference order</p>
                </header>
                <Owners cluster={cluster} selected={route} />
              </div>
            </section>
          )}
        </div>
      </div>
    </>
  );
}

function Filter({ route, onReload }: { route: Route; onReload(): void }) {
  const bucketNames = usePolling(fetchBucketNames, true).data ?? [];
  const [bucket, setBucket] = useState(route.bucket);
  const [prefix, setPrefix] = useState(route.prefix);
  useLayoutEffect(() => {
    setBucket(route.bucket);
    setPrefix(route.prefix);
  }, [route]);
  const submit = () => {
    if (bucket !== route.bucket) navigate({ ...route, bucket, prefix, key: "" });
    else if (prefix !== route.prefix) navigate({ ...route, prefix });
    else onReload();
  };
  return (
    <Form class="stack" onSubmit={submit}>
      <Field
        label="Bucket"
        placeholder="(default)"
        list="buckets"
        value={bucket}
        onChange={setBucket}
      />
      <datalist id="buckets">
        {bucketNames.map((name) => (
          <option key={name} value={name} />
        ))}
      </datalist>
      <Field label="Prefix" placeholder="(all keys)" value={prefix} onChange={setPrefix} />
      <div class="row">
        <button type="submit" class="grow">
          List keys
        </button>
        <Button
          class="grow"
          disabled={prefix === ""}
          onClick={() => navigate({ page: "keys", bucket, prefix, key: prefix })}
        >
          Open as key
        </Button>
      </div>
    </Form>
  );
}
