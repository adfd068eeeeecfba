import { randomUUID } from "node:crypto";
import type { Keyspace, Transaction } from "everwrite";

/** Each reaction is a field of its message, so concurrent reactions do not overwrite each other. */
type Reaction = `reaction/${string}`;
type Message = { author: string; text: string; [field: Reaction]: true };
type Change = { id: string; words: string[]; isDeleted: boolean };

/** A transaction has at most 100 keys, and the indexer's position is one of them. */
const wordsPerChange = 99;
/** Longer words are split, because each word becomes part of a key. */
const wordsOf = (text: string) => [...new Set(text.toLowerCase().match(/[\p{L}\p{N}]{1,50}/gu))];
const keyOf = (...names: string[]) => names.map(encodeURIComponent).join("/");

export function teamChat(db: Keyspace) {
  const users = db.prefix<{ name: string; email: string }>("user/");
  const emails = db.prefix<string>("email/");
  const messages = db.prefix<Message>("message/");
  /** Each channel is a log of message IDs. */
  const channels = db.prefix("channel/");
  /** The number of the last log entry that a user has read, or that the indexer has handled. */
  const positions = db.prefix<number>("position/");
  /** The counter WORD/ID is 1 if the message has the word. Indexing it twice would make it 2. */
  const index = db.prefix<number>("word/");

  function appendChanges(tx: Transaction, id: string, text: string, isDeleted: boolean) {
    for (const words = wordsOf(text); words.length > 0;)
      tx.append<Change>("outbox", { id, words: words.splice(0, wordsPerChange), isDeleted });
  }

  /** Moves a position forward. Returns false if it has already reached `number`. */
  async function advance(tx: Transaction, key: string, number: number) {
    const { value = 0 } = await tx.with(positions).get(key);
    if (value < number) tx.with(positions).set(key, number);
    return value < number;
  }

  return {
    signUp: (name: string, email: string) =>
      db.transaction(async (tx) => {
        const [id, address] = [randomUUID(), email.toLowerCase()];
        if (await tx.with(emails).has(address)) throw new Error(`${address} is taken`);
        tx.with(emails).set(address, id);
        tx.with(users).set(id, { name, email: address });
        return id;
      }),
    post: (author: string, channel: string, text: string) =>
      db.transaction(async (tx) => {
        if (text.length > 4_000) throw new Error("a message has at most 4,000 characters");
        if (!(await tx.with(users).has(author))) throw new Error(`there is no user ${author}`);
        const id = randomUUID();
        tx.with(messages).set(id, { author, text });
        tx.with(channels).append(keyOf(channel), id);
        appendChanges(tx, id, text, false);
        return id;
      }),
    /** Rejects with PRECONDITION_FAILED if the message is deleted. */
    async react(user: string, id: string, emoji: string) {
      const reaction: Record<Reaction, true> = {};
      reaction[`reaction/${emoji}/${user}`] = true;
      await messages.patch(id, reaction, { ifPresent: true });
    },
    delete: (id: string) =>
      db.transaction(async (tx) => {
        const { value } = await tx.with(messages).get(id);
        tx.with(messages).delete(id);
        appendChanges(tx, id, value?.text ?? "", true);
      }),
    /** Returns the next 50 unread entries and marks them as read. A deleted message has no text. */
    async read(user: string, channel: string) {
      const { value: after = 0 } = await positions.get(keyOf(user, channel));
      const page = await channels.readLog<string>(keyOf(channel), { after, limit: 50 }).toArray();
      const found = await messages.getMany(page.map(([, id]) => id));
      await db.transaction((tx) => advance(tx, keyOf(user, channel), page.at(-1)?.[0] ?? 0));
      return page.map(([number, id], i) => ({ number, id, ...found[i]?.value }));
    },
    async unread(user: string, channel: string) {
      const { value: position = 0 } = await positions.get(keyOf(user, channel));
      return ((await channels.getNumber(keyOf(channel))) ?? 0) - position;
    },
    /** Returns the IDs of the messages that have the word. */
    search: (word: string) =>
      Array.fromAsync(index.prefix(`${word.toLowerCase()}/`).scan(), ([id]) => id),
    /** Follows the outbox. The position commits with the counters, so several indexers may run. */
    async index() {
      const { value: after = 0 } = await positions.get("indexer");
      for await (const [number, change] of db.readLog<Change>("outbox", { after, follow: true }))
        await db.transaction(async (tx) => {
          if (!(await advance(tx, "indexer", number))) return;
          for (const word of change.words)
            if (change.isDeleted) tx.with(index).delete(`${word}/${change.id}`);
            else tx.with(index).increment(`${word}/${change.id}`);
        });
    },
  };
}
