/** The commands of Redis 7.0 that Everwrite refuses, by the reason that the error gives. */
const namesByReason: Readonly<Record<string, string>> = {
  "blocking commands are not offered; poll with the non-blocking form": `
    blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin`,
  "there is no sharded pub/sub; use PUBLISH and SUBSCRIBE": `
    pubsub|shardchannels pubsub|shardnumsub spublish ssubscribe sunsubscribe`,
  "there are no streams": `
    xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange
    xsetid xtrim`,
  "there are no bitmaps": "bitcount bitfield bitfield_ro bitop bitpos getbit setbit",
  "there is no HyperLogLog": "pfadd pfcount pfdebug pfmerge pfselftest",
  "there are no geospatial indexes": `
    geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro
    geosearch geosearchstore`,
  "it must be atomic over several databases": "move swapdb",
  "there is no string comparison; read both values with MGET": "lcs",
  "there are no functions; use EVAL": `
    fcall fcall_ro function|delete function|dump function|help function|kill function|list
    function|load function|restore function|stats`,
  "it depends on the internals of Redis": `
    debug dump latency lolwut memory migrate module monitor object randomkey restore restore-asking
    slowlog script|debug script|help script|kill command|getkeysandflags command|help pubsub|help
    client|caching client|getredir client|help client|info client|kill client|list client|no-evict
    client|pause client|reply client|tracking client|trackinginfo client|unblock client|unpause`,
  "each node serves every key, and kvctl manages the cluster": `
    acl asking bgrewriteaof bgsave cluster failover lastsave psync replconf
    replicaof role save shutdown slaveof sync config|help config|resetstat config|rewrite config|set`,
};

export const unsupportedCommands: ReadonlyMap<string, string> = new Map(
  Object.entries(namesByReason).flatMap(([reason, names]) =>
    names
      .trim()
      .split(/\s+/)
      .map((name): [string, string] => [name, reason]),
  ),
);
