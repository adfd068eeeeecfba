/** Notices and the empty, loading and error states. */
import type { ComponentChildren } from "preact";
import { ApiError } from "../model/api.ts";
import type { Tone } from "../model/health.ts";

export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "danger" ? "alert" : "status"}>
      {children}
    </div>
  );
}

/** Renders nothing without an error. `hints` adds advice by error code. */
export function ErrorNotice({ error, hints }: { error: unknown; hints?: Record<string, string> }) {
  if (!(error instanceof Error)) return null;
  if (!(error instanceof ApiError)) return <Notice tone="danger">{error.message}</Notice>;
  const hint = hints?.[error.code];
  return (
    <Notice tone="danger">
      <strong>{error.code}</strong> {error.message}
      {error.applied !== "no" && <p>The write may have been applied. Reload the key to check.</p>}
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
