/**
 * Serializes errors thrown in worker threads. Structured cloning drops an error's code and file
 * location, which the engine needs to distinguish a full disk (retried) from corruption (fatal).
 */
import {
  type Applied,
  type EngineCode,
  EngineError,
  engineCodes,
  type FileLocation,
  isError,
} from "../errors.ts";

export interface SerializedError {
  readonly message: string;
  readonly stack?: string | undefined;
  /** An engine or operating system error code. */
  readonly code?: string;
  /** Whether the failed operation took effect. */
  readonly applied?: Applied;
  readonly place?: FileLocation | undefined;
  readonly cause?: SerializedError;
}

const causeDepthMax = 4;

export function serializeError(error: unknown, depthLeft = causeDepthMax): SerializedError {
  if (!isError(error)) return { message: String(error) };
  const { message, stack, code, cause } = error as Error & { code?: unknown };
  return {
    message,
    stack,
    ...(typeof code === "string" && { code }),
    ...(error instanceof EngineError && { applied: error.applied, place: error.place }),
    ...(cause !== undefined && depthLeft > 0 && { cause: serializeError(cause, depthLeft - 1) }),
  };
}

/** Rebuilds an error, with the worker thread's stack trace. */
export function deserializeError(failure: SerializedError): Error {
  const { message, stack, code, applied, place, cause } = failure;
  const options = cause && { cause: deserializeError(cause) };
  const details = { ...(applied && { applied }), ...(place && { place }) };
  const error = isEngineCode(code)
    ? new EngineError(code, message, { ...options, ...details })
    : Object.assign(new Error(message, options), code === undefined ? {} : { code });
  if (stack !== undefined) error.stack = stack;
  return error;
}

function isEngineCode(code: string | undefined): code is EngineCode {
  return code !== undefined && Object.hasOwn(engineCodes, code);
}
