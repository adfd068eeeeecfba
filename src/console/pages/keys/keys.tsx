/** The Keys page: a filter and the key list beside the selected key. */

import { useLayoutEffect, useState } from "preact/hooks";
import { Button, Field, Form } from "../../components/controls.tsx";
import { Empty, ErrorNotice, Notice } from "../../components/feedback.tsx";
import { Owners, Ring } from "../../components/ring.tsx";
import type { BucketList } from "../../model/api.ts";
import { plural } from "../../model/format.ts";
import type { Cluster } from "../../model/health.ts";
import { escapeText, unescapeText } from "../../model/invisible.ts";
import { navigate, type Route } from "../../model/route.ts";
import type { DeleteResult } from "./delete-prefix.tsx";
import { KeyDetail } from "./key-detail.tsx";
import { KeyList } from "./key-list.tsx";
import { NewKey } from "./new-key.tsx";

interface KeysProps {
  readonly route: Route;
  readonly cluster: Cluster | undefined;
  readonly bucketList: BucketList | undefined;
}

export function Keys({ route, cluster, bucketList }: KeysProps) {
  const { page, bucket, prefix, key } = route;
  const [listVersion, setListVersion] = useState(0);
  const reloadList = () => setListVersion((version) => version + 1);
  const [deletion, setDeletion] = useState<{ listId: string; result: DeleteResult }>();
  const listIdOf = (version: number) => JSON.stringify([bucket, prefix, version]);
  const listId = listIdOf(listVersion);
  const onDeleted = (result: DeleteResult) => {
    setDeletion({ listId: listIdOf(listVersion + 1), result });
    setListVersion(listVersion + 1);
  };
  const listed = bucketList?.buckets ?? [];
  const bucketKeys = listed.find(({ name }) => name === bucket)?.keys ?? undefined;
  const buckets = cluster?.ring.buckets ?? [];
  const settings = buckets.find(({ name }) => name === bucket);
  const isConsistent = settings?.consistency !== undefined;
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
          <Filter
            route={route}
            bucketNames={listed.flatMap(({ name }) => name || [])}
            onReload={reloadList}
          />
          {deletion?.listId === listId && <DeleteNotice result={deletion.result} />}
          <KeyList key={listId} route={route} bucketKeys={bucketKeys} onDeleted={onDeleted} />
        </section>
        <div class="stack" key={JSON.stringify([bucket, key])}>
          {page === "new" && <NewKey route={route} onCreated={reloadList} />}
          {page === "keys" && key === "" && (
            <div class="card">
              <Empty title="No key selected">Select a key to see its value and its owners.</Empty>
            </div>
          )}
          {key !== "" && (
            <KeyDetail
              name={route}
              resolver={settings?.resolver ?? "siblings"}
              isConsistent={isConsistent}
            />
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

function DeleteNotice({ result }: { result: DeleteResult }) {
  if ("deleted" in result)
    return <Notice tone="good">Deleted {plural(result.deleted, "key")}.</Notice>;
  return <ErrorNotice error={result.error} ifApplied="Some keys may have been deleted." />;
}

function Filter(props: { route: Route; bucketNames: readonly string[]; onReload(): void }) {
  const { route, bucketNames, onReload } = props;
  const [bucketText, setBucketText] = useState(escapeText(route.bucket));
  const bucket = unescapeText(bucketText);
  const [prefix, setPrefix] = useState(route.prefix);
  useLayoutEffect(() => {
    setBucketText(escapeText(route.bucket));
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
        value={bucketText}
        onChange={setBucketText}
      />
      <datalist id="buckets">
        {bucketNames.map((name) => (
          <option key={name} value={escapeText(name)} />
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
