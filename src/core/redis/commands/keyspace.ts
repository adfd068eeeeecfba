/** The commands that apply to a key of any type: its existence, type and expiry. */
import type { Millis } from "../../base/ids.ts";
import { expiresAtMax } from "../../base/limits.ts";
import type { Argv } from "../../updates/redis-update.ts";
import { commandError, quote } from "../errors.ts";
import { isInt64, parseInt64 } from "../numbers.ts";
import type { RedisKey } from "../redis-key.ts";
import { status } from "../reply.ts";
import {
  allKeys,
  type KeyCommands,
  optionName,
  type RedisKeyCommand,
  read,
  write,
} from "./command.ts";

/** Seconds or milliseconds, from now or since 1970. Named after the options of `SET`. */
export type TimeUnit = "ex" | "px" | "exat" | "pxat";

const exists = read(-2, (key, args) => (key.exists ? 1 + args.length : 0), {
  keys: allKeys,
  combine: "sum",
});
const del = write(-2, deleteKey, { keys: allKeys, combine: "sum", op: "delete" });

export const keyspaceCommands: KeyCommands = {
  del,
  unlink: del,
  exists,
  touch: exists,
  type: read(2, ({ state: { value } }) =>
    status(typeof value === "object" ? value.type : value === undefined ? "none" : "string"),
  ),
  expire: expire("ex"),
  pexpire: expire("px"),
  expireat: expire("exat"),
  pexpireat: expire("pxat"),
  ttl: readExpiry("ex"),
  pttl: readExpiry("px"),
  expiretime: readExpiry("exat"),
  pexpiretime: readExpiry("pxat"),
  persist: write(2, persist, { op: "expire" }),
};

/** Returns a time from 1 to `expiresAtMax`, which is in the year 10889. */
export function toExpiryTime(key: RedisKey, amount: bigint, unit: TimeUnit, name: string): Millis {
  const ms = isInSeconds(unit) ? amount * 1000n : amount;
  const time = isAbsolute(unit) ? ms : ms + BigInt(key.environment.now);
  if (!isInt64(ms) || !isInt64(time)) throw invalidExpiryError(name);
  return Math.max(1, Math.min(expiresAtMax, Number(time)));
}

export function invalidExpiryError(name: string): Error {
  return commandError(`invalid expire time in '${name}' command`);
}

export function persist(key: RedisKey): number {
  if (key.state.expiresAt === 0) return 0;
  key.setExpiry(0);
  return 1;
}

function deleteKey(key: RedisKey): number {
  const count = Number(key.exists);
  key.delete();
  return count;
}

function expire(unit: TimeUnit): RedisKeyCommand {
  const run = (key: RedisKey, args: Argv, [name]: Argv): number => {
    const unknown = args.find((one, i) => i > 0 && !/^(nx|xx|gt|lt)$/.test(optionName(one)));
    if (unknown !== undefined) throw commandError(`Unsupported option ${quote(unknown)}`);
    const flags = new Set(args.slice(1).map(optionName));
    if (flags.has("nx") && flags.size > 1)
      throw commandError("NX and XX, GT or LT options at the same time are not compatible");
    if (flags.has("gt") && flags.has("lt"))
      throw commandError("GT and LT options at the same time are not compatible");
    const time = toExpiryTime(key, parseInt64(args[0]!), unit, name!);
    const current = key.state.expiresAt || Infinity;
    const isRefused =
      (flags.has("nx") && current < Infinity) ||
      (flags.has("xx") && current === Infinity) ||
      (flags.has("gt") && time <= current) ||
      (flags.has("lt") && time >= current);
    if (!key.exists || isRefused) return 0;
    key.setExpiry(time);
    return 1;
  };
  return write(-3, run, { op: "expire" });
}

function readExpiry(unit: TimeUnit): RedisKeyCommand {
  return read(2, ({ exists, state: { expiresAt }, environment: { now } }) => {
    if (expiresAt === 0) return exists ? -1 : -2;
    const ms = isAbsolute(unit) ? expiresAt : expiresAt - now;
    return isInSeconds(unit) ? Math.round(ms / 1000) : ms;
  });
}

function isInSeconds(unit: TimeUnit): boolean {
  return unit === "ex" || unit === "exat";
}

function isAbsolute(unit: TimeUnit): boolean {
  return unit === "exat" || unit === "pxat";
}
