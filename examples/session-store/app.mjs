/** An Express application with its sessions in Everwrite. Usage: node app.mjs [LOCATION] [PORT] */
import { randomUUID } from "node:crypto";
import { open } from "everwrite";
import express from "express";
import session from "express-session";
import { EverwriteStore } from "./store.mjs";

const [location = "./data", port = 3000] = process.argv.slice(2);
// In a consistent bucket, renewing a session cannot undo a logout on another server.
const sessions = await open(location, { bucket: "sessions" });

const app = express();
app.use(
  session({
    store: new EverwriteStore(sessions),
    // Set SESSION_SECRET to keep cookies valid across restarts and servers.
    secret: process.env.SESSION_SECRET ?? randomUUID(),
    cookie: { maxAge: 30 * 60_000, sameSite: "lax" },
    rolling: true,
    resave: false,
    saveUninitialized: false,
  }),
);
app.get("/visits", (req, res) => res.json(req.session.visits ?? 0));
app.post("/visits", (req, res) => {
  req.session.visits = (req.session.visits ?? 0) + 1;
  res.json(req.session.visits);
});
app.post("/logout", (req, res, next) => {
  req.session.destroy((error) => (error ? next(error) : res.json("logged out")));
});

const server = app.listen(Number(port), "127.0.0.1", (error) => {
  if (error) throw error;
  console.log(`http://127.0.0.1:${server.address().port}`);
});
