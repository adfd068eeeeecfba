/** Says why the key list or the selected key is not live. */
import { Notice, SeeOverview } from "../../components/feedback.tsx";
import { pollIntervalMs } from "../../model/polling.ts";
import type { WatchStatus } from "../../model/watch.ts";

export function WatchNotice({ status }: { status: WatchStatus }) {
  if (status.type === "live") return null;
  if (status.type === "polling") {
    return (
      <p class="muted" role="status">
        Refreshing every {pollIntervalMs / 1000} seconds: {status.reason}.
      </p>
    );
  }
  const isStale = status.type === "stale";
  return (
    <Notice
      tone="warning"
      steps={[isStale ? <SeeOverview /> : "Use a token that may read these keys."]}
    >
      <strong>Recent changes may be missing.</strong>{" "}
      {isStale
        ? `Too few owners are reachable (${status.code}). Updates resume when they return.`
        : `The node refused live updates (${status.code}).`}
    </Notice>
  );
}
