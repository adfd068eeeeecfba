/**
 * Structured logging to stderr, one line per event: text on a terminal, JSON otherwise. `startNode`
 * disables logging by default, and pino is loaded only if logging is enabled.
 */

import { isatty } from "node:tty";
import { rethrowLoadFailure } from "../../../native-free-engine/base/lazy-package.ts";
import { performance } from "../../../native-free-engine/base/real-timers.ts";
import { eventMessages } from "./event-messages.ts";
import { logSink } from "./log-sink.ts";

export type LogLevel = "silent" | "error" | "warn" | "info" | "debug";

/** A structured logger. `event` is a fixed dotted name, such as `node.down` or `peer.refused`. */
export interface Log {
  debug(event: string, fields?: object): void;
  info(event: string, fields?: object): void;
  warn(event: string, fields?: object): void;
  error(event: string, fields?: object): void;
  /** Records an admin action or denied access. Written at every level except `silent`. */
  audit(event: string, fields?: object): void;
}

const noop = (): void => undefined;

export const silentLog: Log = { debug: noop, info: noop, warn: noop, error: noop, audit: noop };
/** The log level of audit events. It is above all other levels, so only `silent` hides them. */
const auditLevel = 70;

const stderr = 2;

export async function openLog(level: LogLevel): Promise<Log> {
  if (level === "silent") return silentLog;
  const { pino } = await import("pino").catch(rethrowLoadFailure);
  const sink = logSink(stderr);
  const terminalSink = { write: (line: string) => sink.write(formatForTerminal(line)) };
  const logger = pino(
    {
      level,
      base: null,
      messageKey: "event",
      customLevels: { audit: auditLevel },
      formatters: { level: (label) => ({ level: label }) },
    },
    isatty(stderr) ? terminalSink : sink,
  );
  sink.onRecovered = (dropped) => logger.error({ lines: dropped }, "log.dropped");
  return {
    debug: (event, fields) => logger.debug(withMessage(event, fields), event),
    info: (event, fields) => logger.info(withMessage(event, fields), event),
    warn: (event, fields) => logger.warn(withMessage(event, fields), event),
    error: (event, fields) => logger.error(withMessage(event, fields), event),
    audit: (event, fields) => logger.audit({ audit: true, ...withMessage(event, fields) }, event),
  };
}

/** Adds the event's `message` field. pino omits the field if the event has no message. */
function withMessage(event: string, fields: object | undefined): object {
  return { ...fields, message: eventMessages[event] };
}

/** Calls `emit` at most once per `intervalMs`, with the number of calls suppressed in between. */
export function throttleLog<Fields extends object>(
  emit: (fields: Fields, suppressed: number) => void,
  intervalMs = 10_000,
  readClock: () => number = () => performance.now(),
): (fields: Fields) => void {
  let nextAt = 0;
  let suppressed = 0;
  return (fields) => {
    const now = readClock();
    if (now < nextAt) {
      suppressed += 1;
      return;
    }
    nextAt = now + intervalMs;
    emit(fields, suppressed);
    suppressed = 0;
  };
}

/** Formats a JSON log line as time, level, event and name=value fields. */
export function formatForTerminal(json: string): string {
  const { time, level, event, ...fields } = JSON.parse(json) as Record<string, unknown>;
  const clock = new Date(Number(time)).toISOString().slice(11, 23);
  const pairs = Object.entries(fields).map(([name, value]) => `${name}=${formatValue(value)}`);
  const head = `${clock} ${String(level).padEnd(5)} ${String(event).padEnd(16)}`;
  return `${[head, ...pairs].join(" ").trimEnd()}\n`;
}

/** Quotes strings unless they are printable ASCII without spaces. */
function formatValue(value: unknown): string {
  if (typeof value === "string" && /^[\x21-\x7e]+$/.test(value)) return value;
  return JSON.stringify(value);
}
