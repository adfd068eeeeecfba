/** Generates random valid and invalid Redis commands. Their replies do not depend on timing. */
import { pick } from "../../support/random.ts";

/** Each word of a template that starts with `$` is replaced by one of these, split at spaces. */
const words: Readonly<Record<string, readonly string[]>> = {
  member: [
    "a",
    "b",
    "c",
    "d",
    "e",
    "ab",
    "1",
    "2",
    "-7",
    "",
    "\xfe\x00\r\n",
    "\xff\x00ewrt\x00l\x01x",
  ],
  value: [
    "x",
    "hello",
    "",
    "0",
    "7",
    "-3",
    "10.5",
    "0.1",
    "1e3",
    "9223372036854775806",
    "007",
    "0x10",
    "\xfe\x00",
    "\xff\x00ewrt\x00l\x01x",
  ],
  index: ["0", "1", "2", "3", "-1", "-2", "-4", "10", "-100"],
  count: ["0", "1", "2", "3", "100", "-1"],
  integer: ["1", "-1", "5", "1000", "9223372036854775807", "-9223372036854775808"],
  float: ["0.1", "0.2", "-1.25", "3", "1e-5", "5e20", "1e17", "inf", ".5", "1e400", "0x1.8p1"],
  score: ["0", "1", "2", "2.5", "-3", "0.1", "1e21", "1e-7", "123456789012345678", "inf", "-inf"],
  bound: ["0", "1", "(1", "2.5", "(2.5", "-inf", "+inf", "(-3", "1e21", "", "("],
  lex: ["-", "+", "[a", "(a", "[c", "(d", "[", "(ab"],
  // No key expires during the test: each time is far ahead or in the past.
  seconds: ["$far", "$far", "0", "-5"],
  ms: ["$far000", "$far000", "0", "-5"],
  at: ["4000000000", "5000000000", "1", "0", "-1"],
  atMs: ["4500000000500", "5500000000499", "1", "0"],
  condition: ["", "", "NX", "XX", "GT", "LT", "xx gt", "NX XX", "GT LT"],
  setOption: [
    "",
    "",
    "NX",
    "XX",
    "GET",
    "KEEPTTL",
    "EX $seconds",
    "px $ms",
    "EXAT $at",
    "PXAT $atMs",
    "PERSIST",
  ],
  addOption: ["", "", "", "NX", "XX", "GT", "LT", "CH", "INCR"],
  rangeOption: ["", "", "WITHSCORES", "LIMIT $count $count"],
  rev: ["", "REV"],
  side: ["LEFT", "right"],
  sortOption: [
    "",
    "ALPHA",
    "ALPHA",
    "DESC",
    "asc",
    "LIMIT $index $count",
    "GET #",
    "GET x",
    "LIMIT",
  ],
  unionOption: ["", "WITHSCORES", "WITHSCORES", "AGGREGATE min", "AGGREGATE MAX", "AGGREGATE x"],
  limitOption: ["", "LIMIT $count"],
  weight: ["1", "2", "-1", "0.5", "x"],
  copyOption: ["", "", "REPLACE", "replace DB 0", "DB 0", "DB 16", "DB x", "DB", "NOPE"],
  take: ["", "COUNT $count"],
  lposOption: ["", "RANK $index", "COUNT $count", "MAXLEN $count"],
  pattern: ["*", "a*", "?", "[a-c]", "[^a]*", "*b", "\\a", "[", "[c-a]", "s?", "*[12]"],
  type: ["string", "hash", "list", "set", "zset", "stream"],
  script: [
    "return_redis.call(unpack(ARGV))",
    "return_redis.pcall(unpack(ARGV))",
    "redis.setresp(3)_return_redis.call(unpack(ARGV))",
    "return_{pcall(redis.call,unpack(ARGV))~=false,type(redis.pcall('type',KEYS[#KEYS]))}",
  ],
};
const invalid = ["", "x", "1.5", "+1", "1e3", "nan", "99999999999999999999", "-0", "NX", "(", " 1"];

/** By the prefix of the keys that they mostly use. In `x` keys, all members have the score 0. */
const templates: Readonly<Record<string, string>> = {
  s: `GET; GETDEL; GETSET $value; GETEX $setOption; GETRANGE $index $index; SUBSTR $index $index; STRLEN;
    SET $value; SET $value $setOption $setOption; SET $value $setOption; SETNX $value; MSETNX $value;
    SETEX $seconds $value; PSETEX $ms $value; MSET $value; APPEND $value; SETRANGE $index $value; INCR; DECR;
    INCRBY $integer; DECRBY $integer; INCRBYFLOAT $float; INCRBYFLOAT $float;
    MSET $value $peer $value $peer $value; MSETNX $value $peer $value`,
  h: `HGET $member; HMGET $member $member; HGETALL; HKEYS; HVALS; HLEN; HEXISTS $member; HSTRLEN $member;
    HRANDFIELD; HRANDFIELD $index; HRANDFIELD $index WITHVALUES; HSCAN 0; HSCAN 0 MATCH $pattern $take;
    HSET $member $value; HSET $member $value $member $value; HMSET $member $value; HSETNX $member $value;
    HDEL $member $member; HINCRBY $member $integer; HINCRBYFLOAT $member $float`,
  l: `LLEN; LINDEX $index; LRANGE $index $index; LRANGE 0 -1; LPOS $member $lposOption $lposOption;
    LPUSH $member $member; RPUSH $member $member $member; LPUSHX $member; RPUSHX $member; LPOP; RPOP;
    LPOP $count; RPOP $count; LSET $index $member; LINSERT BEFORE $member $member; LTRIM $index $index;
    LINSERT after $member $member; LREM $index $member; LMOVE $key $side $side; RPOPLPUSH $key;
    LMPOP! 1 $key $side $take; RPUSH $member $member $member $member;
    SORT $sortOption $sortOption; SORT_RO $sortOption ALPHA;
    LMOVE $peer $side $side; RPOPLPUSH $peer; LMPOP! 3 $peer $key $peer $side $take`,
  t: `SCARD; SMEMBERS; SISMEMBER $member; SMISMEMBER $member $member; SRANDMEMBER; SRANDMEMBER $index;
    SSCAN 0 MATCH $pattern COUNT 1000; SADD $member $member $member; SADD $member; SREM $member $member;
    SPOP! $key 100; SPOP! $key 0; SPOP! $key -1; SUNION! $key; SINTER! $key $key; SDIFF! $key;
    SDIFF! $key $key; SINTERCARD! 1 $key $limitOption; SORT $sortOption; ZUNION! 1 $key $unionOption;
    SMOVE $peer $member; SUNION! $key $peer; SINTER! $key $peer; SDIFF! $key $peer $peer;
    SUNIONSTORE! $peer $key $peer; SINTERSTORE! $peer $key $peer; SDIFFSTORE! $peer $key $peer;
    SINTERCARD! 2 $key $peer $limitOption`,
  z: `ZCARD; ZSCORE $member; ZMSCORE $member $member; ZRANK $member; ZREVRANK $member; ZCOUNT $bound $bound;
    ZRANGE $index $index $rev $rangeOption; ZRANGE $bound $bound BYSCORE $rev $rangeOption $rangeOption;
    ZREVRANGE $index $index $rangeOption; ZRANGEBYSCORE $bound $bound $rangeOption $rangeOption;
    ZREVRANGEBYSCORE $bound $bound $rangeOption; ZRANDMEMBER; ZRANDMEMBER $index WITHSCORES;
    ZSCAN 0 MATCH $pattern; ZADD $addOption $addOption $score $member; ZINCRBY $score $member;
    ZADD $addOption $score $member $score $member; ZADD $score $member $score $member $score $member;
    ZREM $member $member; ZREMRANGEBYRANK $index $index; ZREMRANGEBYSCORE $bound $bound; ZPOPMIN; ZPOPMAX;
    ZPOPMIN $count; ZPOPMAX $count; ZMPOP! 1 $key MIN $take; ZMPOP! 1 $key max $take; ZRANGE 0 -1 WITHSCORES;
    ZUNION! 1 $key WEIGHTS $weight $unionOption; ZINTER! 2 $key $key WEIGHTS $weight $weight $unionOption $unionOption;
    ZDIFF! 1 $key $unionOption; ZDIFF! 2 $key $key; ZINTERCARD! 1 $key $limitOption; SORT_RO $sortOption ALPHA;
    ZMPOP! 2 $peer $key MIN $take; ZUNION! 3 $key $peer t0 WEIGHTS $weight $weight $weight $unionOption WITHSCORES;
    ZINTER! 2 $key $peer $unionOption; ZDIFF! 2 $key $peer $unionOption; ZINTERCARD! 2 $key $peer $limitOption;
    ZUNIONSTORE! $peer 2 $key $peer WEIGHTS $weight $weight $unionOption; ZDIFFSTORE! $peer 2 $key $peer;
    ZINTERSTORE! $peer 2 $key $peer $unionOption; ZRANGESTORE! $peer $key $index $index $rev $rangeOption;
    ZRANGESTORE! $peer $key $bound $bound BYSCORE $rev $rangeOption`,
  x: `ZADD! $key 0 $member 0 $member 0 $member; ZLEXCOUNT $lex $lex; ZRANGEBYLEX $lex $lex $rangeOption;
    ZREVRANGEBYLEX $lex $lex $rangeOption; ZRANGE $lex $lex BYLEX $rev $rangeOption; ZREMRANGEBYLEX $lex $lex`,
};
const anyType = `DEL; UNLINK; EXISTS $key; TOUCH; TYPE; TTL; PTTL; PERSIST; EXPIRETIME; PEXPIRETIME; MGET $key;
  EXPIRE $seconds $condition; PEXPIRE $ms $condition; EXPIREAT $at $condition; PEXPIREAT $atMs $condition;
  RENAME $peer; RENAMENX $peer; COPY! $key $peer $copyOption; MGET $peer $key; EXISTS $peer; DEL $peer`;
const severalKeys = `MGET $other $other; EXISTS $other $other; TOUCH $other; DEL $other; UNLINK $other;
  KEYS! $pattern; DBSIZE!; SCAN! 0 MATCH $pattern COUNT 1000; SCAN! 0 COUNT 1000 TYPE $type; PING!;
  PING! $value; ECHO! $value; RENAME! $other $other; COPY! $other $other REPLACE`;

/** Their replies hold random members, or members in an order that Redis does not specify. */
export const unordered = /^(smembers|sunion|sinter|sdiff|spop|sscan|keys|scan)$/i;
export const sampled = /rand/i;

export class RandomCommands {
  readonly #random: () => number;
  #ttlCount = 0;

  constructor(random: () => number) {
    this.#random = random;
  }

  /** Returns one command, or the commands of a transaction. */
  next(): string[][] {
    const prefix = this.#oneOf(Object.keys(templates));
    // One command in ten goes to a key of another type. Scores in `x` keys must stay equal.
    const keyPrefix = prefix !== "x" && this.#oneIn(10) ? this.#oneOf([..."shltz"]) : prefix;
    const key = `${keyPrefix}${pick(this.#random, 2)}`;
    const onKey = (name = key) => this.#expand(this.#oneIn(6) ? anyType : templates[prefix]!, name);
    const exact = (name = key): string[] => {
      const argv = onKey(name);
      return unordered.test(argv[0]!) || sampled.test(argv[0]!) || /time|ttl|zscan/i.test(argv[0]!)
        ? exact(name)
        : argv;
    };
    if (this.#oneIn(25)) return [this.#expand(severalKeys, key)];
    if (this.#oneIn(12)) {
      const script = this.#oneOf(words["script"]!).replaceAll("_", " ");
      const argv = exact();
      // A RESP3 map becomes a Lua table, which has no order.
      if (argv[0] === "HGETALL" && script.includes("setresp")) return [argv];
      const keys = new Set([key, ...argv.filter((one) => /^[shltzx]\d$/.test(one))]);
      return [[this.#oneOf(["EVAL", "EVAL", "EVAL_RO"]), script, `${keys.size}`, ...keys, ...argv]];
    }
    if (!this.#oneIn(15)) return [onKey()];
    const hasSeveralKeys = this.#oneIn(2);
    const someKey = (): string => (hasSeveralKeys ? this.#peerOf(key) : key);
    const between = this.#oneIn(2) ? [exact(someKey())] : [];
    const watch = this.#oneIn(2) ? [["WATCH", key, someKey()], ...between] : [];
    const queued = Array.from({ length: pick(this.#random, 4) }, () =>
      this.#oneIn(8) ? ["PING"] : exact(someKey()),
    );
    return [...watch, ["MULTI"], ...queued, [this.#oneIn(8) ? "DISCARD" : "EXEC"]];
  }

  /** The key follows the name, unless the name ends in `!`. Such a command gets no invalid argument. */
  #expand(list: string, key: string): string[] {
    const [name = "", ...rest] = this.#oneOf(list.split(";")).trim().split(" ");
    const args = rest.flatMap((word) => this.#expandWord(word, key));
    if (name.endsWith("!")) return [name.slice(0, -1), ...args];
    const namesKeys =
      /^(DEL|UNLINK|EXISTS|TOUCH|MGET|MSET|MSETNX|[LS]MOVE|RPOPLPUSH|RENAME(NX)?)$/.test(name);
    if (!namesKeys && this.#oneIn(8)) {
      const replacement = this.#oneIn(3) ? [] : [this.#oneOf(invalid)];
      args.splice(pick(this.#random, args.length + 1), pick(this.#random, 2), ...replacement);
      // A shifted argument could become a short TTL.
      if (/EX|^SET$/.test(name))
        return [name, key, ...args.map((one) => (/^\d{1,4}$/.test(one) ? "x" : one))];
    }
    return [name, key, ...args];
  }

  #expandWord(word: string, key: string): string[] {
    if (!word.startsWith("$")) return [word];
    if (word === "$key") return [key];
    if (word === "$peer") return [this.#peerOf(key)];
    if (word === "$other") return [`${this.#oneOf([..."shltz"])}${pick(this.#random, 3)}`];
    const chosen = this.#oneOf(words[word.slice(1)]!);
    if (chosen.startsWith("$far")) return [chosen.replace("$far", this.#distinctTtl())];
    if (!/Option|condition|rev|take/.test(word)) return [chosen];
    return chosen === "" ? [] : chosen.split(" ").flatMap((one) => this.#expandWord(one, key));
  }

  /** Returns a key that mostly has the same type. */
  #peerOf(key: string): string {
    const prefix = key[0] !== "x" && this.#oneIn(10) ? this.#oneOf([..."shltz"]) : key[0];
    return `${prefix}${pick(this.#random, 3)}`;
  }

  /** With equal TTLs, the result of GT and LT would depend on whether a millisecond has passed. */
  #distinctTtl(): string {
    this.#ttlCount += 1;
    return `${5e8 + (this.#oneIn(2) ? 1_000 : -1_000) * this.#ttlCount}`;
  }

  #oneIn(count: number): boolean {
    return pick(this.#random, count) === 0;
  }

  #oneOf(list: readonly string[]): string {
    return list[pick(this.#random, list.length)]!;
  }
}
