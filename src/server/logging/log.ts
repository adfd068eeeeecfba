/**
 * Structured logging to stderr, one line per event: text on a terminal, JSON otherwise. Embedded
 * nodes are silent by default, and pino is loaded only if logging is enabled.
 */

import { isatty } from "node:tty";
import { logSink } from "./log-sink.ts";

export type LogLevel = "silent" | "error" | "warn" | "info" | "debug";

/** `event` is a fixed dotted name, such as `node.down` or `peer.refused`. */
export interface Log {
  debug(event: string, fields?: object): void;
  info(event: string, fields?: object): void;
  warn(event: string, fields?: object): void;
  error(event: string, fields?: object): void;
  /** Records an admin action or denied access. Written at every level except `silent`. */
  audit(event: string, fields?: object): void;
}

const nothing = (): void => undefined;

export const silentLog: Log = {
  debug: nothing,
  info: nothing,
  warn: nothing,
  error: nothing,
  audit: nothing,
};
/** Higher than all of pino's built-in levels. */
const auditLevel = 70;

const stderr = 2;

export async function openLog(level: LogLevel): Promise<Log> {
  if (level === "silent") return silentLog;
  const { pino } = await import("pino");
  const lines = logSink(stderr);
  const inWords = { write: (line: string) => lines.write(lineForPeople(line)) };
  const logger = pino(
    {
      level,
      base: null,
      messageKey: "event",
      customLevels: { audit: auditLevel },
      formatters: { level: (label) => ({ level: label }) },
    },
    isatty(stderr) ? inWords : lines,
  );
  lines.onRecovered = (dropped) => logger.error({ lines: dropped }, "log.dropped");
  return {
    debug: (event, fields) => logger.debug({ ...fields }, event),
    info: (event, fields) => logger.info({ ...fields }, event),
    warn: (event, fields) => logger.warn({ ...fields }, event),
    error: (event, fields) => logger.error({ ...fields }, event),
    audit: (event, fields) => logger.audit({ audit: true, ...fields }, event),
  };
}

/** Calls `emit` at most once per `intervalMs`, with the number of calls suppressed in between. */
export function seldom<Said extends object>(
  say: (said: Said, suppressed: number) => void,
  everyMs = 10_000,
): (said: Said) => void {
  let next = 0;
  let suppressed = 0;
  return (said) => {
    const now = performance.now();
    if (now < next) {
      suppressed += 1;
      return;
    }
    next = now + everyMs;
    say(said, suppressed);
    suppressed = 0;
  };
}

/** Formats a JSON log line as time, level, event and name=value fields. */
export function lineForPeople(json: string): string {
  const { time, level, event, ...fields } = JSON.parse(json) as Record<string, unknown>;
  const clock = new Date(Number(time)).toISOString().slice(11, 23);
  const facts = Object.entries(fields).map(([name, value]) => `${name}=${shown(value)}`);
  const head = `${clock} ${String(level).padEnd(5)} ${String(event).padEnd(16)}`;
  return `${[head, ...facts].join(" ").trimEnd()}\n`;
}

/** Quotes strings unless they are printable ASCII without spaces. */
function shown(value: unknown): string {
  if (typeof value === "string" && /^[\x21-\x7e]+$/.test(value)) return value;
  return JSON.stringify(value);
}
