/**
 * Logs: one line on stderr with the name of what happened, JSON for programs, words on a terminal.
 * Embedded nodes are silent unless asked. pino is loaded only where something is logged.
 */

import { isatty } from "node:tty";
import { logSink } from "./log-sink.ts";

export type LogLevel = "silent" | "error" | "warn" | "info" | "debug";

/** `event` is one of a small set of names, in dots: member.down, client.refused. */
export interface Log {
  debug(event: string, fields?: object): void;
  info(event: string, fields?: object): void;
  warn(event: string, fields?: object): void;
  error(event: string, fields?: object): void;
  /** Who did, or was refused, what. Written at any level but silent. */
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
/** Above all of pino's own. */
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

/** Says the same kind of thing at most once in so long, with how often it was held back. */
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

/** A line of the log for a person at a terminal: time, level, event, and fields as name=value. */
export function lineForPeople(json: string): string {
  const { time, level, event, ...fields } = JSON.parse(json) as Record<string, unknown>;
  const clock = new Date(Number(time)).toISOString().slice(11, 23);
  const facts = Object.entries(fields).map(([name, value]) => `${name}=${shown(value)}`);
  const head = `${clock} ${String(level).padEnd(5)} ${String(event).padEnd(16)}`;
  return `${[head, ...facts].join(" ").trimEnd()}\n`;
}

/** Quoted where nobody could tell its end. */
function shown(value: unknown): string {
  if (typeof value === "string" && /^[\x21-\x7e]+$/.test(value)) return value;
  return JSON.stringify(value);
}
