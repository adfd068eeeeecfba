/**
 * Serializes errors thrown in worker threads. Structured cloning drops an error's code and file
 * location, which the engine needs to distinguish a full disk (retried) from corruption (fatal).
 */
import {
  type Applied,
  type EngineCode,
  EngineError,
  type EngineErrorOptions,
  engineCodes,
  type Place,
} from "../errors.ts";

export interface Failure {
  readonly message: string;
  readonly stack: string | undefined;
  /** An engine or operating system error code. */
  readonly code: string | undefined;
  readonly applied: Applied | undefined;
  readonly place: Place | undefined;
  readonly cause: Failure | undefined;
}

const causesMax = 4;

export function describeFailure(error: unknown, causes = causesMax): Failure {
  if (!(error instanceof Error)) {
    const nothing = { stack: undefined, code: undefined, applied: undefined, place: undefined };
    return { message: String(error), ...nothing, cause: undefined };
  }
  const { code } = error as { code?: unknown };
  const cause =
    error.cause === undefined || causes === 0
      ? undefined
      : describeFailure(error.cause, causes - 1);
  return {
    message: error.message,
    stack: error.stack,
    code: typeof code === "string" ? code : undefined,
    applied: error instanceof EngineError ? error.applied : undefined,
    place: error instanceof EngineError ? error.place : undefined,
    cause,
  };
}

/** Rebuilds an error, with the worker thread's stack trace. */
export function restoreError(failure: Failure): Error {
  const error = isEngineCode(failure.code)
    ? new EngineError(failure.code, failure.message, optionsOf(failure))
    : plainError(failure);
  if (failure.stack !== undefined) error.stack = failure.stack;
  return error;
}

function optionsOf({ applied, place, cause }: Failure): EngineErrorOptions {
  return {
    ...(applied === undefined ? {} : { applied }),
    ...(place === undefined ? {} : { place }),
    ...(cause === undefined ? {} : { cause: restoreError(cause) }),
  };
}

/** Rebuilds a non-engine error, preserving its operating system code if it has one. */
function plainError({ message, code, cause }: Failure): Error {
  const options = cause === undefined ? {} : { cause: restoreError(cause) };
  const error = new Error(message, options);
  return code === undefined ? error : Object.assign(error, { code });
}

function isEngineCode(code: string | undefined): code is EngineCode {
  return code !== undefined && Object.hasOwn(engineCodes, code);
}
