/** Notices and the empty, loading and error states. */

import type { ComponentChildren } from "preact";
import { ApiError } from "../model/api.ts";
import type { Tone } from "../model/health.ts";
import { StoredText } from "./stored-text.tsx";

export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "danger" ? "alert" : "status"}>
      {children}
    </div>
  );
}

interface ErrorNoticeProps {
  readonly error: unknown;
  /** Advice by error code. */
  readonly hints?: Record<string, string>;
  /** Shown if a failed write may have been applied. */
  readonly ifApplied?: string;
}

/** Renders nothing without an error. */
export function ErrorNotice({
  error,
  hints,
  ifApplied = "The write may have been applied. Reload the key to check.",
}: ErrorNoticeProps) {
  if (!(error instanceof Error)) return null;
  const message = <StoredText text={error.message} />;
  if (!(error instanceof ApiError)) return <Notice tone="danger">{message}</Notice>;
  const hint = hints?.[error.code];
  return (
    <Notice tone="danger">
      <strong>{error.code}</strong> {message}
      {error.applied !== "no" && <p>{ifApplied}</p>}
      {hint && <p>{hint}</p>}
    </Notice>
  );
}

export function Empty({ title, children }: { title: string; children: ComponentChildren }) {
  return (
    <div class="empty">
      <strong>{title}</strong>
      <p>{children}</p>
    </div>
  );
}

export function Loading({ children }: { children: string }) {
  return (
    <div class="empty loading" role="status">
      {children}
    </div>
  );
}
