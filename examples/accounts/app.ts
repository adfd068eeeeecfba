/**
 * An HTTP server for sign-up, login sessions and a login rate limit. It keeps no state, so any
 * number of servers can share a database. Usage: [DATABASE_URL=LOCATION] node app.ts [PORT]
 */
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { isClusterError } from "everwrite";
import { hashPassword, isPasswordCorrect } from "./passwords.ts";
import { isAllowed } from "./rate-limit.ts";
import { authenticate, logIn, logOut } from "./sessions.ts";
import { signUp, subscribe, users } from "./users.ts";

type Reply = [status: number, body: object];

const formBytesMax = 4096;
const loginsPerMinute = 5;
const namePattern = /^[a-z0-9_-]{1,32}$/;
const nameRule = "1 to 32 characters of a-z, 0-9, _ and -";

/** Reads a URL-encoded form. Returns undefined if it is too large. */
async function readForm(request: IncomingMessage): Promise<URLSearchParams | undefined> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of request) {
    bytes += chunk.length;
    if (bytes <= formBytesMax) chunks.push(chunk);
  }
  return bytes > formBytesMax ? undefined : new URLSearchParams(Buffer.concat(chunks).toString());
}

async function handleSignUp(name: string, password: string): Promise<Reply> {
  const isCreated = await signUp(name, await hashPassword(password));
  return isCreated ? [201, { name }] : [409, { error: "the name is taken" }];
}

async function handleLogIn(name: string, password: string): Promise<Reply> {
  if (!(await isAllowed(`login:${name}`, loginsPerMinute, 60_000)))
    return [429, { error: "too many logins; wait one minute" }];
  const user = (await users.get(name)).value;
  if (user === undefined || !(await isPasswordCorrect(password, user.passwordHash)))
    return [401, { error: "wrong name or password" }];
  return [200, { token: await logIn(name) }];
}

async function handle(request: IncomingMessage): Promise<Reply> {
  const route = `${request.method} ${request.url}`;
  const form = await readForm(request);
  if (form === undefined) return [413, { error: `the form is over ${formBytesMax} bytes` }];

  if (route === "POST /signup" || route === "POST /login") {
    const name = form.get("name") ?? "";
    const password = form.get("password");
    if (!namePattern.test(name) || !password)
      return [400, { error: `send a password, and a name of ${nameRule}` }];
    return route === "POST /signup" ? handleSignUp(name, password) : handleLogIn(name, password);
  }

  const token = request.headers.authorization?.match(/^Bearer ([0-9a-f-]{36})$/)?.[1];
  const name = token && (await authenticate(token));
  if (!token || !name) return [401, { error: "log in, and send Authorization: Bearer TOKEN" }];

  switch (route) {
    case "GET /me":
      return [200, { name, topics: (await users.get(name)).value?.topics }];
    case "POST /topics": {
      const topic = form.get("topic") ?? "";
      if (!namePattern.test(topic)) return [400, { error: `send a topic of ${nameRule}` }];
      await subscribe(name, topic);
      return [200, {}];
    }
    case "POST /logout":
      await logOut(token);
      return [200, {}];
    default:
      return [404, { error: "no such route" }];
  }
}

function replyToError(error: unknown): Reply {
  console.error(error);
  return isClusterError(error) ? [503, { error: error.code }] : [500, { error: "internal error" }];
}

const server = createServer((request, response) => {
  void handle(request)
    .catch(replyToError)
    .then(([status, body]) => {
      response.writeHead(status, { "Content-Type": "application/json" });
      response.end(`${JSON.stringify(body)}\n`);
    });
});
server.listen(Number(process.argv[2] ?? 3000), "127.0.0.1", () => {
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
});
