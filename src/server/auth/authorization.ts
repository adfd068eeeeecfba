/**
 * Authorizes commands by role and key prefix. The node that the client is connected to checks each
 * command before executing it. Commands forwarded between nodes are not checked again.
 */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import { tryParseJson } from "../../core/admin/handler.ts";
import { jobReportedBy } from "../../core/admin/job-report.ts";
import { isObject } from "../../core/admin/survey-schema.ts";
import { type Failed, failed } from "../../core/base/failure.ts";
import type { Command } from "../../core/commands.ts";

export type Role = "read" | "write" | "admin";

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
}

export function auditName({ name }: Principal, remote: string): string {
  return `${name} at ${remote}`;
}

/** Commands that do not require the admin role. They only describe the cluster. */
const unprivilegedCommands = new Set(["ring", "ring-record", "sizes", "status", "bucket-list"]);
const joiningNodeCommands = new Set(["ring", "ring-record", "join"]);

/** Returns a FORBIDDEN failure, or undefined if the command is allowed. */
export function authorizeCommand(principal: Principal, command: Command): Failed | undefined {
  const { role, name } = principal;
  switch (command.kind) {
    case "get":
      return authorizeDataAccess(principal, "get", command.key.bucket, command.key.bytes);
    case "scan":
      return authorizeDataAccess(principal, "scan", command.bucket, command.prefix);
    case "put": {
      const verb = command.value === undefined ? "delete" : "put";
      if (role === "read") return forbidden(`${name} is read-only and may not ${verb}`);
      return authorizeDataAccess(principal, verb, command.key.bucket, command.key.bytes);
    }
    case "admin": {
      if (command.name === "bind-certificate")
        return forbidden('"bind-certificate" is internal: each node records its own certificate');
      if (role === "newcomer") {
        // A removed node may still fetch the ring, from which it learns of its removal.
        const revocation = command.name === "ring-record" ? undefined : principal.revocation?.();
        if (revocation !== undefined) return failed("PEER_AUTH_FAILED", revocation);
        if (joiningNodeCommands.has(command.name)) return undefined;
        return forbidden(`a joining node may not run the "${command.name}" command`);
      }
      // Deny `join` even to admin clients, because its reply contains the context signing keys.
      if (command.name === "join")
        return forbidden('only an authenticated node may run the "join" command');
      if (command.name === "scan-buckets") {
        if (principal.scopes === undefined) return undefined;
        return forbidden(`${name} is limited to key prefixes and may not scan all buckets`);
      }
      if (command.name === "bucket-drop" && principal.scopes !== undefined)
        return forbidden(`${name} is limited to key prefixes and may not drop buckets`);
      if (role === "admin" || unprivilegedCommands.has(command.name)) return undefined;
      // A client may report the jobs that its role can run.
      const job = jobReportedBy(command.name);
      if (job === "backup-create" || (job === "backup-restore" && role === "write"))
        return undefined;
      return forbidden(`${name} has the role ${role}, but "${command.name}" requires admin`);
    }
    default:
      return unreachable(command);
  }
}

/** Restricts a listing of buckets with data to the caller's scopes. Other commands are unchanged. */
export function restrictToScopes({ scopes }: Principal, command: Command): Command {
  if (scopes === undefined || command.kind !== "admin" || command.name !== "bucket-list")
    return command;
  const args = tryParseJson(command.arguments);
  if (!isObject(args)) return command;
  const only = scopes.map(({ bucket }) => bucket);
  return { ...command, arguments: JSON.stringify({ withData: args["withData"] === true, only }) };
}

function authorizeDataAccess(
  { role, name, scopes }: Principal,
  verb: string,
  bucket: string,
  keyOrPrefix: Uint8Array,
): Failed | undefined {
  if (role === "newcomer") return forbidden("a joining node may not read or write data");
  const allows = (scope: Scope) => scopeContains(scope, bucket, keyOrPrefix);
  if (scopes === undefined || scopes.some(allows)) return undefined;
  // A put or delete often reads the key first, so the refused command may not be the user's.
  const action = verb === "scan" ? "a scan of this prefix" : "access to this key";
  return forbidden(`${name} is limited to key prefixes that do not allow ${action}`);
}

export function scopeContains(scope: Scope, bucket: string, keyOrPrefix: Uint8Array): boolean {
  return scope.bucket === bucket && scope.prefix.every((byte, i) => byte === keyOrPrefix[i]);
}

function forbidden(message: string): Failed {
  return failed("FORBIDDEN", message);
}
