/** Notices and the empty, loading and error states. */

import type { ComponentChildren, VNode } from "preact";
import { ApiError } from "../model/api.ts";
import type { Tone } from "../model/health.ts";
import { StoredText } from "./stored-text.tsx";

/** A notice of a fault must say what to do next. */
type NoticeProps = { readonly children: ComponentChildren } & (
  | { readonly tone: "good" | "info"; readonly steps?: Steps }
  | { readonly tone: Tone; readonly steps: Steps }
);

/** In a string, a `kvctl` command in double quotes is displayed as code. */
type Steps = readonly [Step, ...Step[]];
type Step = string | VNode;

export function Notice({ tone, steps, children }: NoticeProps) {
  return (
    <NoticeBox tone={tone} steps={steps ?? []}>
      {children}
    </NoticeBox>
  );
}

function NoticeBox(props: { tone: Tone; steps: readonly Step[]; children: ComponentChildren }) {
  const { tone, steps, children } = props;
  return (
    <div class={`notice ${tone}`} role={tone === "danger" ? "alert" : "status"}>
      {children}
      {steps.map((step, i) => (
        <p key={i}>{typeof step === "string" ? <TextWithCommands text={step} /> : step}</p>
      ))}
    </div>
  );
}

function TextWithCommands({ text }: { text: string }) {
  return (
    <>
      {text.split(/"(kvctl [^"]*)"/).map((part, i) => {
        const shown = <StoredText key={i} text={part} />;
        return i % 2 ? <code key={i}>{shown}</code> : shown;
      })}
    </>
  );
}

/** The step for a page that shows an effect of a cluster's fault, but not its cause. */
export function SeeOverview() {
  return (
    <>
      Open the <a href="#/overview">Overview</a>, which names each faulty node and how to recover
      it.
    </>
  );
}

const retryOrSeeOverview = (
  <>
    Try again. If the error lasts: <SeeOverview />
  </>
);

/** The steps for errors that a fault causes. The message of any other error includes its remedy. */
const faultSteps: Readonly<Record<string, Step>> = {
  QUORUM_UNAVAILABLE: <SeeOverview />,
  DISK_FULL: <SeeOverview />,
  CORRUPTION: <SeeOverview />,
  CLOCK_SKEW: <SeeOverview />,
  READ_TIMEOUT: retryOrSeeOverview,
  WRITE_TIMEOUT: retryOrSeeOverview,
  NOT_READY: retryOrSeeOverview,
  OVERLOADED: "Try again. If the error lasts, lower the request rate or add nodes.",
  IO: "Check the node's log and its disk.",
  LOG_FAILED: "Check the node's disk, and restart the node.",
};

interface ErrorNoticeProps {
  readonly error: unknown;
  /** Advice by error code. */
  readonly hints?: Readonly<Record<string, Step | undefined>>;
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
  const isCoded = error instanceof ApiError;
  const steps = isCoded
    ? [error.applied === "no" ? undefined : ifApplied, hints?.[error.code], faultSteps[error.code]]
    : [];
  return (
    <NoticeBox tone="danger" steps={steps.filter((step) => step !== undefined)}>
      {isCoded && <strong>{error.code} </strong>}
      {message}
    </NoticeBox>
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
