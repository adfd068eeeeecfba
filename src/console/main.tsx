/** The web console's entry point: navigation, sign-in and the stale data warning. */
import { render } from "preact";
import { useErrorBoundary, useLayoutEffect, useState } from "preact/hooks";
import { Button } from "./components/controls.tsx";
import { ErrorNotice, Loading, Notice } from "./components/feedback.tsx";
import {
  fetchBuckets,
  fetchTop,
  type Status,
  signOut,
  storedToken,
  unauthorizedEvent,
} from "./model/api.ts";
import { loadCluster, loadHistory, type Polled, usePolling } from "./model/polling.ts";
import { routeHref, useRoute } from "./model/route.ts";
import { Buckets } from "./pages/buckets.tsx";
import { Keys } from "./pages/keys/keys.tsx";
import { Latency } from "./pages/latency.tsx";
import { Overview } from "./pages/overview.tsx";
import { SignIn } from "./pages/sign-in.tsx";
import { Top } from "./pages/top.tsx";

const tabs = {
  overview: "Overview",
  latency: "Latency",
  top: "Top",
  buckets: "Buckets",
  keys: "Keys",
};

function App() {
  const route = useRoute();
  const [needsToken, setNeedsToken] = useState(false);
  const [hasConnected, setHasConnected] = useState(false);
  const tab = route.page === "new" ? "keys" : route.page;
  const canPoll = !needsToken && hasConnected;
  const cluster = usePolling(loadCluster, !needsToken);
  const history = usePolling(loadHistory, canPoll);
  const buckets = usePolling(fetchBuckets, canPoll && (tab === "buckets" || tab === "keys"));
  const top = usePolling(fetchTop, canPoll && tab === "top");
  const status = cluster.data?.status;
  useLayoutEffect(() => window.addEventListener(unauthorizedEvent, () => setNeedsToken(true)), []);
  if (cluster.data && !hasConnected) setHasConnected(true);
  let polled: Polled<unknown> = cluster;
  if (hasConnected && tab === "latency") polled = history;
  if (hasConnected && tab === "top") polled = top;
  if (hasConnected && tab === "buckets") polled = buckets;
  return (
    <>
      <header class="top-bar">
        <span class="row brand">
          <img src="icon.svg" alt="" width={22} height={22} />
          Everwrite
        </span>
        <nav hidden={needsToken}>
          {Object.entries(tabs).map(([page, title]) => (
            <a
              key={page}
              href={routeHref({ ...route, page })}
              aria-current={page === tab && "page"}
            >
              {title}
            </a>
          ))}
        </nav>
        <div class="row session">
          <code class="muted">{location.host}</code>
          {!needsToken && polled.data && (
            <span class={`badge ${polled.isStale ? "warning" : "good"}`}>
              {polled.isStale ? "Stale" : "Live"}
            </span>
          )}
          {!needsToken && storedToken() !== null && <Button onClick={signOut}>Sign out</Button>}
        </div>
      </header>
      {needsToken && (
        <main>
          <SignIn onSignedIn={() => setNeedsToken(false)} />
        </main>
      )}
      {/* The page stays mounted during sign-in, so that an expired token does not discard a draft. */}
      <main class={polled.isStale ? "stack stale" : "stack"} hidden={needsToken}>
        <PollNotice polled={polled} status={status} />
        {tab === "overview" && cluster.data && (
          <Overview cluster={cluster.data} history={history.data} initialKey={route} />
        )}
        {tab === "latency" && status && history.data && (
          <Latency route={route} history={history.data} status={status} />
        )}
        {tab === "top" && top.data && <Top reply={top.data} />}
        {tab === "buckets" && status && buckets.data && (
          <Buckets list={buckets.data} status={status} />
        )}
        {tab === "keys" && hasConnected && (
          <Keys route={route} cluster={cluster.data} bucketList={buckets.data} />
        )}
      </main>
    </>
  );
}

function PollNotice({ polled, status }: { polled: Polled<unknown>; status: Status | undefined }) {
  const { updatedAt, error, isStale } = polled;
  if (updatedAt === undefined)
    return error ? <ErrorNotice error={error} /> : <Loading>Connecting…</Loading>;
  if (!isStale) return null;
  const other = status?.nodes.find(({ live, address }) => live && address !== location.host);
  const step = other
    ? `If this lasts, open the console of another node, or run "kvctl -e ${other.address} status".`
    : "If this lasts, check the node's log, and start the node if it has stopped.";
  return (
    <Notice tone="warning" steps={[step]}>
      <strong>Showing stale data from {new Date(updatedAt).toLocaleTimeString()}.</strong>{" "}
      {error instanceof Error ? error.message : "Waiting for the node to respond."}
    </Notice>
  );
}

/** Shows a rendering error instead of a blank page. */
function Root() {
  const [error] = useErrorBoundary();
  if (!error) return <App />;
  return (
    <main>
      <Notice tone="danger" steps={["Reload the page."]}>
        The console failed: {String(error)}.
      </Notice>
    </main>
  );
}

render(<Root />, document.getElementById("app")!);
