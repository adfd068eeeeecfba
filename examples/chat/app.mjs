/** A chat whose page follows a watch through server-sent events. Usage: node app.mjs [URL] [PORT] */
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { connect } from "everwrite";
import express from "express";

const [url = "everwrite://127.0.0.1:7400", port = 3000] = process.argv.slice(2);
const cluster = await connect(url);
const messages = cluster.bucket("chat", { keyEncoding: "utf8", valueEncoding: "json" });

const isText = (value, lengthMax) =>
  typeof value === "string" && value.trim() !== "" && value.length <= lengthMax;

const app = express();
app.use(express.static(fileURLToPath(new URL("public", import.meta.url))));

app.post("/messages", express.json(), async (req, res) => {
  const { name, text } = req.body ?? {};
  if (!isText(name, 40) || !isText(text, 500)) {
    res.status(400).json("Give a name of 1 to 40 characters and a text of 1 to 500.");
    return;
  }
  // A watch may skip a value that is overwritten, so each message has its own key.
  const key = `${new Date().toISOString()} ${randomUUID()}`;
  await messages.put(key, { name, text }, { ttlMs: 3_600_000 });
  res.status(201).json(key);
});

app.get("/events", async (req, res) => {
  const closed = new AbortController();
  const { signal } = closed;
  res.on("close", () => closed.abort());
  res.writeHead(200, { "Content-Type": "text/event-stream", "Cache-Control": "no-store" });
  res.write("retry: 1000\n\n");
  try {
    // A browser reconnects with the last `id`. Any server can resume from that cursor.
    const cursor = req.get("Last-Event-ID") || undefined;
    const watch = messages.watch({ prefix: "", cursor, signal });
    for await (const { type, key, value } of watch) {
      const event = `data: ${JSON.stringify({ type, key, value })}\nid: ${watch.cursor ?? ""}\n\n`;
      // Waiting for a slow browser pauses the watch, so that events do not fill this server's memory.
      if (!res.write(event)) await once(res, "drain", { signal });
    }
  } catch (error) {
    if (signal.aborted) return;
    console.error(error.message);
    // The cursor may be invalid. An empty `id` makes the browser start again without it.
    res.end("id:\n\n");
  }
});

app.use((error, _req, res, _next) => res.status(error.status ?? 503).json(error.message));

const server = app.listen(Number(port), "127.0.0.1", (error) => {
  if (error) throw error;
  console.log(`http://127.0.0.1:${server.address().port}`);
});
