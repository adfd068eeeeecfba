/**
 * Authorizes commands by role and key prefix. The node that the client is connected to checks each
 * command before executing it. Commands forwarded between nodes are not checked again.
 */

import { adminCommandEntry } from "../../core/admin/command-table.ts";
import { isObject, tryParseJson } from "../../core/admin/handler.ts";
import { callerIdCount } from "../../core/base/caller-counts.ts";
import type { DataCommand } from "../../core/requests/validate.ts";
import { toBinary } from "../../model/base/binary.ts";
import { type Failed, failed } from "../../model/base/failure.ts";
import type { CallerId } from "../../model/base/ids.ts";
import { hasPrefix, isWithinPrefix } from "../../model/base/key-range.ts";
import type { Poll } from "../../model/base/watch-poll.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import { isStepOrRead } from "../../model/updates/transaction-step.ts";
import { isBucketCreated } from "../../protocol/admin/buckets.ts";
import { type Command, type CommandOf, isReadOnly, opOf } from "../../protocol/commands.ts";

export type Role = "read" | "write" | "admin";

/** Each role includes the roles before it. */
export const roles: readonly Role[] = ["read", "write", "admin"];

/** The keys of one bucket that start with `prefix`. */
export interface Scope {
  readonly bucket: string;
  readonly prefix: Uint8Array;
}

export interface Principal {
  /** The caller's name in logs, such as `token ada`, `certificate ada`, `anyone` or `node`. */
  readonly name: string;
  /** `newcomer` is the role of a node that is requesting to join. */
  readonly role: Role | "newcomer";
  /** The key prefixes that the caller may access, or undefined for all keys. */
  readonly scopes: readonly Scope[] | undefined;
  /** For a joining node, returns an error message if its certificate is revoked. */
  readonly revocation?: () => string | undefined;
}

/** The authenticated sender of a request. */
export interface Caller {
  readonly principal: Principal;
  /** The caller's name in the audit log. */
  readonly by: string;
  readonly id: CallerId;
}

/**
 * Without a connection's `id`, the credential and the address identify the caller. An HTTP client opens
 * a connection for each concurrent request, so each of its connections would seem to be a light caller.
 */
export function callerOf(principal: Principal, remote: string, id?: CallerId): Caller {
  const by = `${principal.name} at ${remote}`;
  return { principal, by, id: id ?? oddHashOf(by) };
}

function oddHashOf(text: string): CallerId {
  let hash = 0;
  for (let i = 0; i < text.length; i++) hash = (Math.imul(hash, 131) + text.charCodeAt(i)) | 0;
  return (2 * hash + 1) & (callerIdCount - 1);
}

/** Returns a FORBIDDEN failure, or undefined if the command is allowed. */
export function authorizeCommand(principal: Principal, command: Command): Failed | undefined {
  if (command.kind === "admin") return authorizeAdminCommand(principal, command.name);
  if (command.kind === "update" && isStepOrRead(command.update))
    return forbidden("only a node may send the steps of a transaction");
  if (principal.role === "read" && !isReadOnly(command)) {
    const action = command.kind === "atomic" ? "write in a transaction" : opOf(command);
    return forbidden(`${principal.name} is read-only and may not ${action}`);
  }
  if (principal.role === "read" && command.kind === "get" && command.reservation !== undefined)
    return forbidden(`${principal.name} is read-only and may not reserve a key`);
  if (principal.role === "newcomer") return forbidden("a joining node may not read or write data");
  if (principal.scopes === undefined || isWithinScopes(command, principal.scopes)) return undefined;
  // Name no command, because a put or delete is often refused at its preceding read.
  const listing = command.kind === "changes" ? "this watch" : "a scan of this prefix";
  const isLookup = command.kind === "range" && command.keys !== undefined;
  const action = "key" in command || isLookup ? "access to this key" : listing;
  return forbidden(`${principal.name} is limited to key prefixes that do not allow ${action}`);
}

/**
 * Lets an application without the admin role run `createBucket` at every start. A creation that would
 * change nothing becomes a `bucket-confirm`, which never changes the ring. Other commands are unchanged.
 */
export function withoutRepeatedCreation(
  { role }: Principal,
  command: CommandOf<"admin">,
  ring: RingState,
): Command {
  if (command.name !== "bucket-create" || role === "admin") return command;
  const args = tryParseJson(command.arguments);
  const isRepeated = isObject(args) && isBucketCreated(ring, args);
  return isRepeated ? { ...command, name: "bucket-confirm" } : command;
}

function authorizeAdminCommand(principal: Principal, command: string): Failed | undefined {
  const { role, name, scopes } = principal;
  const { role: required, joiningNode, unscopedAction } = adminCommandEntry(command);
  if (required === "internal") return forbidden(`"${command}" is internal: only the node runs it`);
  if (role === "newcomer") {
    const revocation = joiningNode === "even-if-revoked" ? undefined : principal.revocation?.();
    if (revocation !== undefined) return failed("PEER_AUTH_FAILED", revocation);
    if (joiningNode !== undefined) return undefined;
    return forbidden(`a joining node may not run the "${command}" command`);
  }
  if (required === "node")
    return forbidden(`only an authenticated node may run the "${command}" command`);
  if (unscopedAction !== undefined && scopes !== undefined)
    return forbidden(`${name} is limited to key prefixes and may not ${unscopedAction}`);
  if (roles.indexOf(role) >= roles.indexOf(required)) return undefined;
  return forbidden(`${name} has the role ${role}, but "${command}" requires ${required}`);
}

/**
 * Keeps reports within the caller's scopes. Such a caller gets the size of a bucket only if it may
 * read the whole bucket, and no node usage or events. `top` counts only its keys. Other commands are unchanged.
 */
export function restrictToScopes({ scopes }: Principal, command: Command): Command {
  if (scopes === undefined || command.kind !== "admin") return command;
  const limits = reportLimits(command.name, scopes);
  const args = limits && tryParseJson(command.arguments || "{}");
  // The core refuses arguments that are not an object.
  if (!isObject(args)) return command;
  return { ...command, arguments: JSON.stringify({ ...args, ...limits }) };
}

function reportLimits(command: string, scopes: readonly Scope[]): object | undefined {
  if (command === "status") return { withUsage: false };
  if (command === "activity") return { withEvents: false };
  if (command === "top")
    return { scopes: scopes.map(({ bucket, prefix }) => ({ bucket, prefix: toBinary(prefix) })) };
  if (command !== "bucket-list") return undefined;
  const whole = scopes.filter(({ prefix }) => prefix.length === 0);
  return { only: scopes.map(({ bucket }) => bucket), usageOnly: whole.map(({ bucket }) => bucket) };
}

function isWithinScopes(command: DataCommand, scopes: readonly Scope[]): boolean {
  if (command.kind === "atomic")
    return command.operations.every(({ key }) =>
      scopes.some((scope) => scopeContains(scope, key.bucket, key.bytes)),
    );
  if (command.kind === "range" && command.keys !== undefined) {
    const { bucket, keys } = command;
    if (!authorizeSelection({ scopes }, { bucket, prefix: undefined, keys })) return false;
  }
  if (command.kind !== "changes") return scopes.some((scope) => isWithinScope(command, scope));
  return command.mode === "end" || authorizeSelection({ scopes }, command);
}

/** Whether the caller may watch the prefix, or else the keys. Every role may read. */
export function authorizeSelection(
  { scopes }: Pick<Principal, "scopes">,
  { bucket, prefix, keys }: Pick<Poll, "bucket" | "prefix" | "keys">,
): boolean {
  if (scopes === undefined) return true;
  const isAllowed = (bytes: Uint8Array): boolean =>
    scopes.some((scope) => scopeContains(scope, bucket, bytes));
  return prefix === undefined ? keys.length > 0 && keys.every(isAllowed) : isAllowed(prefix);
}

function isWithinScope(
  command: Exclude<DataCommand, { kind: "changes" | "atomic" }>,
  scope: Scope,
): boolean {
  if (command.kind === "scan") return scopeContains(scope, command.bucket, command.prefix);
  if (command.kind !== "range") return scopeContains(scope, command.key.bucket, command.key.bytes);
  // The locks in a snapshot have the values of other keys.
  if (command.snapshot !== undefined) return false;
  return command.bucket === scope.bucket && isWithinPrefix(command.range, scope.prefix);
}

export function scopeContains(scope: Scope, bucket: string, keyOrPrefix: Uint8Array): boolean {
  return scope.bucket === bucket && hasPrefix(keyOrPrefix, scope.prefix);
}

function forbidden(message: string): Failed {
  return failed("FORBIDDEN", message);
}
