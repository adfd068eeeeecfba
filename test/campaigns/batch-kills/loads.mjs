/**
 * The concurrent loads of the campaign. Each writes numbered rounds, one at a time, to its own keys.
 * `check` gets the last acknowledged round, or 0, and returns a problem or undefined.
 */

const keysOf = (prefix, count) => Array.from({ length: count }, (_, i) => `${prefix}/${i}`);
const roundsOf = async (db, keys) => (await db.getMany(keys)).map(({ value }) => value?.round ?? 0);

function findLostWrite(rounds, acknowledged) {
  const oldest = Math.min(...rounds);
  return oldest < acknowledged ? `round ${acknowledged} is lost: a key has ${oldest}` : undefined;
}

async function findTornTransaction(db, keys, acknowledged) {
  const rounds = [...new Set(await roundsOf(db, keys))];
  if (rounds.length > 1) return `a transaction is torn: its keys have the rounds ${rounds}`;
  return findLostWrite(rounds, acknowledged);
}

function transactionLoad(keyCount, valueBytes) {
  const keys = keysOf(`transaction-${keyCount}`, keyCount);
  const padding = "x".repeat(valueBytes);
  return {
    write: (db, round) =>
      db.atomic(keys.map((key) => ({ type: "set", key, value: { round, padding } }))),
    check: (db, acknowledged) => findTornTransaction(db, keys, acknowledged),
  };
}

const singleKeys = keysOf("single", 16);
const functionKeys = keysOf("function", 3);
const batchKeys = keysOf("batch", 1_000);
const accounts = keysOf("account", 10);
const anyAccount = () => accounts[Math.floor(Math.random() * accounts.length)];
const queueKeysOf = (round) => keysOf(`queue/${round}`, 300);

export const loads = {
  sets: {
    write: (db, round) => Promise.all(singleKeys.map((key) => db.set(key, { round }))),
    check: async (db, acknowledged) => findLostWrite(await roundsOf(db, singleKeys), acknowledged),
  },
  "transaction functions": {
    write: (db, round) =>
      db.transaction(async (tx) => {
        for (const key of functionKeys) tx.set(key, { ...(await tx.get(key)).value, round });
      }),
    check: (db, acknowledged) => findTornTransaction(db, functionKeys, acknowledged),
  },
  "small transactions": transactionLoad(3, 10),
  "wide transactions": transactionLoad(100, 100),
  // These fill a memtable in about 30 rounds.
  "large transactions": transactionLoad(10, 50_000),
  // Overlapping transactions commit as one group.
  transfers: {
    write: (db) =>
      Promise.all(
        Array.from({ length: 16 }, () =>
          db.atomic([-7, 7].map((by) => ({ type: "increment", key: anyAccount(), by }))),
        ),
      ),
    async check(db) {
      const sum = (await db.getMany(accounts)).reduce((all, { value }) => all + (value ?? 0), 0);
      return sum === 0 ? undefined : `the accounts sum to ${sum}`;
    },
  },
  setMany: {
    write: (db, round) => db.setMany(batchKeys.map((key) => [key, { round }])),
    check: async (db, acknowledged) => findLostWrite(await roundsOf(db, batchKeys), acknowledged),
  },
  deleteMany: {
    async write(db, round) {
      await db.setMany(queueKeysOf(round).map((key) => [key, { round }]));
      await db.deleteMany(queueKeysOf(round));
    },
    async check(db, acknowledged) {
      const rounds = await roundsOf(db, queueKeysOf(acknowledged));
      return rounds.some(Boolean) ? `a deleted key of round ${acknowledged} is back` : undefined;
    },
  },
};
