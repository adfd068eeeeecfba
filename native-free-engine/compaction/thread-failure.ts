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

export interface SerializedError {
  readonly message: string;
  readonly stack: string | undefined;
  /** An engine or operating system error code. */
  readonly code: string | undefined;
  readonly applied: Applied | undefined;
  readonly place: Place | undefined;
  readonly cause: SerializedError | undefined;
}

const causeDepthMax = 4;

export function serializeError(error: unknown, depthLeft = causeDepthMax): SerializedError {
  if (!(error instanceof Error)) {
    const emptyFields = { stack: undefined, code: undefined, applied: undefined, place: undefined };
    return { message: String(error), ...emptyFields, cause: undefined };
  }
  const { code } = error as { code?: unknown };
  const cause =
    error.cause === undefined || depthLeft === 0
      ? undefined
      : serializeError(error.cause, depthLeft - 1);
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
export function deserializeError(failure: SerializedError): Error {
  const error = isEngineCode(failure.code)
    ? new EngineError(failure.code, failure.message, toErrorOptions(failure))
    : plainError(failure);
  if (failure.stack !== undefined) error.stack = failure.stack;
  return error;
}

function toErrorOptions({ applied, place, cause }: SerializedError): EngineErrorOptions {
  return {
    ...(applied === undefined ? {} : { applied }),
    ...(place === undefined ? {} : { place }),
    ...(cause === undefined ? {} : { cause: deserializeError(cause) }),
  };
}

/** Rebuilds a non-engine error, preserving its operating system code if it has one. */
function plainError({ message, code, cause }: SerializedError): Error {
  const options = cause === undefined ? {} : { cause: deserializeError(cause) };
  const error = new Error(message, options);
  return code === undefined ? error : Object.assign(error, { code });
}

function isEngineCode(code: string | undefined): code is EngineCode {
  return code !== undefined && Object.hasOwn(engineCodes, code);
}
