/** A chat whose page follows a watch through server-sent events. Usage: node app.mjs [URL] [PORT] */
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { connect } from "everwrite";
import express from "express";

const [url = "everwrite://127.0.0.1:7400", port = 3000] = process.argv.slice(2);
const cluster = await connect(url);
const messages = cluster.bucket("chat@rows", { keyEncoding: "utf8", valueEncoding: "json" });

/** Each channel is a partition key, so its messages share their owners, and its watch needs only those. */
const prefixOf = (channel) => `channel:${encodeURIComponent(channel)}/`;

const isText = (value, lengthMax) =>
  typeof value === "string" && value.trim() !== "" && value.length <= lengthMax;

// Node.js accepts one connection in each turn of the event loop. If a turn wrote to every viewer, a
// busy server would take minutes to accept the viewers that reconnect after its restart.
const flushesPerTurnMax = 32;
const flushes = [];

function scheduleFlush(flush) {
  if (flushes.push(flush) === 1) setImmediate(runFlushes);
}

function runFlushes() {
  for (const flush of flushes.splice(0, flushesPerTurnMax)) flush();
  if (flushes.length > 0) setImmediate(runFlushes);
}

const app = express();

app.param("channel", (_req, res, next, channel) => {
  if (isText(channel, 40)) next();
  else res.status(400).json("Give a channel of 1 to 40 characters.");
});

app.post("/channels/:channel/messages", express.json(), async (req, res) => {
  const { name, text } = req.body ?? {};
  if (!isText(name, 40) || !isText(text, 500)) {
    res.status(400).json("Give a name of 1 to 40 characters and a text of 1 to 500.");
    return;
  }
  // A watch may skip a value that is overwritten, so each message has its own key.
  const key = `${prefixOf(req.params.channel)}${new Date().toISOString()}/${randomUUID()}`;
  await messages.put(key, { name, text }, { ttlMs: 3_600_000 });
  res.status(201).json(key);
});

app.get("/channels/:channel/events", async (req, res) => {
  const closed = new AbortController();
  const { signal } = closed;
  res.on("close", () => closed.abort());
  res.writeHead(200, { "Content-Type": "text/event-stream", "Cache-Control": "no-store" });
  // A blank line here could clear the browser's last event ID.
  res.write("retry: 1000\n");
  // A write costs far more than an event, so the events that wait for a flush share one.
  let unsent = "";
  const flush = () => {
    if (!res.writableEnded) res.write(unsent);
    unsent = "";
  };
  try {
    // A browser reconnects with the last `id`. Any server can resume from that cursor.
    const cursor = req.get("Last-Event-ID") || undefined;
    const watch = messages.watch({ prefix: prefixOf(req.params.channel), cursor, signal });
    for await (const { type, key, value } of watch) {
      if (unsent === "") scheduleFlush(flush);
      unsent += `data: ${JSON.stringify({ type, key, value })}\nid: ${watch.cursor ?? ""}\n\n`;
      // Waiting for a slow browser pauses the watch, so that events do not fill this server's memory.
      if (res.writableNeedDrain) await once(res, "drain", { signal });
    }
  } catch (error) {
    if (signal.aborted) return;
    console.error(error.message);
    // The cursor may be invalid. An empty `id` makes the browser start again without it.
    res.end("id:\n\n");
  }
});

// After the routes, so that their requests do not look for a file.
app.use(express.static(fileURLToPath(new URL("public", import.meta.url))));
app.use((error, _req, res, _next) => res.status(error.status ?? 503).json(error.message));

// All viewers reconnect at once. TCP retries those beyond the backlog only after growing delays.
const backlog = 4_096;
const server = app.listen(Number(port), "127.0.0.1", backlog, (error) => {
  if (error) throw error;
  console.log(`http://127.0.0.1:${server.address().port}`);
});
