/** Builds checks for the shape of parsed JSON. */
import { isObject } from "./handler.ts";

export type Check = (value: unknown) => boolean;

export const isString = (value: unknown) => typeof value === "string";
export const isNumber = (value: unknown) => typeof value === "number";
export const isBoolean = (value: unknown) => typeof value === "boolean";

export function isNonNegative(value: unknown): value is number {
  return typeof value === "number" && value >= 0;
}

/** Ignores other fields, which a newer release may add. */
export function fields(checks: Readonly<Record<string, Check>>): Check {
  const entries = Object.entries(checks);
  return (value) => isObject(value) && entries.every(([name, check]) => check(value[name]));
}

export function listOf(check: Check): Check {
  return (value) => Array.isArray(value) && value.every(check);
}

export function recordOf(check: Check): Check {
  return (value) => isObject(value) && Object.values(value).every(check);
}

export function oneOf(...values: readonly unknown[]): Check {
  return (value) => values.includes(value);
}

export function anyOf(...checks: readonly Check[]): Check {
  return (value) => checks.some((check) => check(value));
}

export const optional = (check: Check) => anyOf(oneOf(undefined), check);
export const nullable = (check: Check) => anyOf(oneOf(null), check);
