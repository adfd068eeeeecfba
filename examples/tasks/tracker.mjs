/** A task tracker with unique e-mail addresses, an index, paging and a live view. `db` is from `open`. */
import { randomUUID } from "node:crypto";
import { isClusterError } from "everwrite";

/** Encoding keeps a "/" in a user's text from ending its part of the key. */
const keyOf = (...parts) => parts.map(encodeURIComponent).join("/");
/** Keys sort as bytes, so numbers need a fixed width. */
const padded = (number) => String(number).padStart(10, "0");

/** Returns the user's ID, or undefined if the address is taken. */
export async function addUser(db, email) {
  const id = randomUUID();
  try {
    await db.atomic([
      { type: "set", key: keyOf("email", email.toLowerCase()), value: id, ifAbsent: true },
      { type: "set", key: keyOf("user", id), value: { email } },
    ]);
    return id;
  } catch (error) {
    if (isClusterError(error, "PRECONDITION_FAILED")) return undefined;
    throw error;
  }
}

/** Writes the task and its entry in the index of open tasks. Returns the task's number. */
export async function addTask(db, user, title) {
  const number = await db.increment("last-task");
  await db.atomic([
    { type: "set", key: keyOf("task", padded(number)), value: { user, title, isDone: false } },
    { type: "set", key: keyOf("open", user, padded(number)), value: title },
  ]);
  return number;
}

/** Rejects with PRECONDITION_FAILED if another caller has changed the task meanwhile. */
export async function finishTask(db, number) {
  const key = keyOf("task", padded(number));
  const { value: task, version } = await db.get(key);
  if (task === undefined) throw new Error(`there is no task ${number}`);
  await db.atomic([
    { type: "set", key, value: { ...task, isDone: true }, ifVersion: version },
    { type: "delete", key: keyOf("open", task.user, padded(number)) },
  ]);
}

/** Returns one page of titles, oldest first. Pass its `cursor` for the next page. */
export async function listOpenTasks(db, user, { limit, cursor }) {
  const scan = db.scan({ prefix: keyOf("open", user, ""), limit, cursor });
  const titles = (await scan.toArray()).map(([, { value }]) => value);
  return { titles, cursor: scan.cursor };
}

/** Yields the titles of the user's open tasks, at first and after each change. */
export async function* watchOpenTasks(db, user) {
  const titles = new Map();
  let isReady = false;
  for await (const event of db.watch({ prefix: keyOf("open", user, "") })) {
    if (event.type === "reset") titles.clear();
    else if (event.type === "put") titles.set(event.key, event.value);
    else if (event.type === "delete") titles.delete(event.key);
    if (!("key" in event)) isReady = event.type === "ready";
    if (isReady) yield [...titles.keys()].sort().map((key) => titles.get(key));
  }
}
