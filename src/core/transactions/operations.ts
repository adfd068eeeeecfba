/** Evaluates a transaction that has no Redis commands. Has no effects. */

import { applyOperations, type TransactionInput } from "../../model/updates/atomic.ts";
import { applyParts } from "../../model/updates/atomic-batch.ts";
import type { AtomicCommand } from "../../protocol/commands.ts";
import type { Evaluation } from "./group-evaluation.ts";
import { evaluateIdempotent } from "./idempotent.ts";

export function evaluateOperations(command: AtomicCommand, input: TransactionInput): Evaluation {
  const { operations, partSizes, idempotency } = command;
  if (idempotency !== undefined) return evaluateIdempotent(command, idempotency, input);
  if (partSizes === undefined) {
    const outcome = applyOperations(operations, input);
    if (outcome.kind === "failed") return { result: outcome, written: new Map() };
    return { result: { kind: "atomic", results: outcome.results }, written: outcome.written };
  }
  const outcome = applyParts(operations, partSizes, input);
  if (outcome.kind === "failed") return { result: outcome, written: new Map() };
  const { results, failures, written, versions } = outcome;
  return { result: { kind: "atomic", results, failures }, written, versions };
}
