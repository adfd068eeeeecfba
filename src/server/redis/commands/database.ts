/** The commands that list, count or delete the keys of a database. */
import { toBinary, toBytes } from "../../../model/base/binary.ts";
import { decodeValue, hasTypeHeader } from "../../../model/base/collections.ts";
import { keyBytesMax, pageKeysMax } from "../../../model/base/limits.ts";
import type { Argv } from "../../../model/updates/redis-update.ts";
import type { Entry } from "../../../model/versions/versions.ts";
import { parseCursor, parseScanOptions } from "../../../redis/commands/members.ts";
import { replyBytesMax, replyTooLarge } from "../../../redis/errors.ts";
import { globMatcher, literalPrefixOf } from "../../../redis/glob.ts";
import { encodeAll, ok, type Reply } from "../../../redis/reply.ts";
import type { ListingQuery } from "../../requests/key-listing.ts";
import { Operations } from "../../requests/operations.ts";
import { databaseBuckets } from "../../requests/redis-databases.ts";
import type { Session } from "../session.ts";
import { checkFlushMode } from "./scripting.ts";
import type { SessionCommands } from "./session-command.ts";

export const databaseCommands: SessionCommands = {
  scan: { arity: -2, kind: "database", access: "read", run: scan },
  keys: { arity: 2, kind: "database", access: "read", run: listKeys },
  dbsize: { arity: 1, kind: "database", access: "read", run: countKeys },
  flushdb: {
    arity: -1,
    kind: "database",
    access: "write",
    run: (session, args) => flush(session, args, [session.bucket]),
  },
  flushall: {
    arity: -1,
    kind: "database",
    access: "write",
    run: (session, args) => {
      const { redisDatabases } = session.server.requests;
      return flush(
        session,
        args,
        databaseBuckets.filter((name) => redisDatabases.isReady(name)),
      );
    },
  },
};

function operationsOf({ server, caller }: Session): Operations {
  return new Operations(server.requests, caller);
}

function prefixOf(pattern: string): Uint8Array {
  return toBytes(literalPrefixOf(pattern).slice(0, keyBytesMax));
}

/** Yields the bucket's keys in key order, one page at a time. */
function pagesOf(
  session: Session,
  bucket: string,
  query: Pick<ListingQuery, "prefix" | "countOnly" | "isAtOneInstant"> = {},
) {
  return operationsOf(session).listPages({ ...query, bucket, keysOnly: true });
}

function matchingKeys(entries: readonly Entry[], pattern: string): string[] {
  return entries.map(({ key }) => toBinary(key.bytes)).filter(globMatcher(pattern));
}

async function listKeys(session: Session, [pattern = ""]: Argv): Promise<Reply> {
  let [length, text] = [0, ""];
  const query = { prefix: prefixOf(pattern), isAtOneInstant: true };
  for await (const { entries } of pagesOf(session, session.bucket, query)) {
    const keys = matchingKeys(entries, pattern);
    length += keys.length;
    text += encodeAll(keys, session.resp);
    if (text.length > replyBytesMax) throw replyTooLarge();
  }
  return { type: "encoded-array", length, text };
}

async function countKeys(session: Session): Promise<Reply> {
  let count = 0;
  const query = { countOnly: true, isAtOneInstant: true };
  for await (const page of pagesOf(session, session.bucket, query)) count += page.count!;
  return count;
}

async function flush(session: Session, args: Argv, buckets: readonly string[]): Promise<Reply> {
  for (const bucket of buckets) session.checkKeyAccess("flushall", bucket, "");
  checkFlushMode(args);
  async function* allPages() {
    for (const bucket of buckets)
      for await (const { entries } of pagesOf(session, bucket)) yield entries;
  }
  await operationsOf(session).deleteAll(allPages(), {});
  return ok;
}

async function scan(session: Session, args: Argv): Promise<Reply> {
  const position = parseCursor(args[0]!);
  const { count, pattern, type } = parseScanOptions(args.slice(1), true);
  const { entries, next } = await operationsOf(session).listByToken({
    bucket: session.bucket,
    prefix: prefixOf(pattern),
    keysOnly: type === undefined,
    limit: Math.min(count, pageKeysMax - 1),
    position,
  });
  const wanted = type === undefined ? entries : entries.filter((entry) => typeOf(entry) === type);
  return [`${next}`, matchingKeys(wanted, pattern)];
}

function typeOf({ versions: { siblings } }: Entry): string {
  const bytes = siblings.at(-1)?.value;
  const value = bytes && hasTypeHeader(bytes) ? decodeValue(toBinary(bytes)) : "";
  return typeof value === "string" ? "string" : value.type;
}
