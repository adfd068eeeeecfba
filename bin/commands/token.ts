/**
 * token: manages the file of client tokens, which nodes load with --token-file. The file stores
 * only hashes, so a token is revealed only at creation. Nodes pick up changes within seconds.
 */

import type { TokenEntry } from "../../src/server/auth/tokens.ts";
import { decodeSettings } from "../../src/settings/settings-text.ts";
import type { CommandSpec, Invocation } from "../cli/command.ts";
import { CommandError, usageError } from "../cli/exit.ts";
import { exists, readSecret, removeFile, writeNewFile, writeSecret } from "../cli/files.ts";
import { formatTable } from "../cli/table.ts";
import { parseDuration } from "../cli/units.ts";

export const tokenCommand: CommandSpec = {
  name: "token",
  summary: "manage client tokens (create, list, revoke NAME) or create a peer secret (secret FILE)",
  arguments: [
    ["<action>", "create, list, revoke or secret"],
    ["[subject]", "token name for revoke, or output file for secret"],
  ],
  options: [
    ["--role <role>", "token role: read, write or admin"],
    ["--name <name>", "token name (default: the role and a random suffix)"],
    ["--prefix <scopes...>", "restrict access to key prefixes, each BUCKET:PREFIX or :PREFIX"],
    ["--expires <when>", "expiry, as a duration (90d) or a date (YYYY-MM-DD)"],
    ["--out <file>", "write the token to this new file instead of stdout"],
  ],
  examples: [
    "kvctl token create --role admin --name ada --token-file tokens.json --out ada.token",
    "kvctl token create --role write --prefix :cart/ orders: --token-file tokens.json",
    "kvctl token revoke ada --token-file tokens.json",
    "kvctl token secret peer.secret",
  ],
  run: token,
};

export const roles = ["read", "write", "admin"] as const;
export const accessByRole = {
  read: "read",
  write: "read and write",
  admin: "read, write and admin",
};
const secretBytes = 32;
const invalidFileHint =
  'correct the file; here --token-file is the JSON file of hashes that "kvctl token create" writes, not a client\'s token';

/** An entry of the token file. Other fields are preserved when the file is rewritten. */
interface TokenRecord extends Readonly<Record<string, unknown>> {
  readonly name: string;
}

async function token(invocation: Invocation): Promise<void> {
  const [action, subject] = invocation.args;
  if (action === "create") return createToken(invocation);
  if (action === "list") return listTokens(invocation);
  if (action === "revoke") return revokeToken(invocation, subject);
  if (action === "secret") return createPeerSecret(invocation, subject);
  throw usageError(
    `unknown token action ${JSON.stringify(action)}`,
    "use create, list, revoke or secret",
  );
}

async function createToken(invocation: Invocation): Promise<void> {
  const { options, output } = invocation;
  const role = roles.find((known) => known === options["role"]);
  if (role === undefined) {
    throw usageError("missing or invalid --role", "use --role read, --role write or --role admin");
  }
  const path = tokenFilePath(invocation);
  const records = await readTokenFile(path);
  const { createHash, randomBytes } = await import("node:crypto");
  const secretText = randomBytes(secretBytes).toString("base64url");
  const { name = `${role}-${randomBytes(3).toString("hex")}`, prefix: prefixes, out } = options;
  if (records.some((record) => record.name === name)) {
    const hint = 'use a different --name, or remove the token with "kvctl token revoke"';
    throw usageError(`${path} already has a token named ${String(name)}`, hint);
  }
  const expires = await parseExpiry(options["expires"]);
  const sha256 = createHash("sha256").update(secretText).digest("hex");
  const record: TokenRecord = { name: String(name), sha256, role, prefixes, expires };
  // Save the token to the --out file before registering its hash. Otherwise a failed save would
  // leave a registered token that the user never received.
  if (typeof out === "string") await writeNewFile(out, `${secretText}\n`, 0o600);
  try {
    await writeTokenFile(path, [...records, record]);
  } catch (error) {
    if (typeof out === "string") await removeFile(out);
    throw error;
  }
  const result = { name: record.name, role, prefixes, expires, file: path };
  const shown = out === undefined ? { token: secretText } : { tokenFile: out };
  await output.result({ ...result, ...shown }, out === undefined ? `${secretText}\n` : "");
  if (!output.json) {
    const where = out === undefined ? "printed above" : `in ${out}`;
    output.note(`token ${record.name} has ${accessByRole[role]} access; the only copy is ${where}`);
  }
}

async function listTokens(invocation: Invocation): Promise<void> {
  const path = requireFile(tokenFilePath(invocation));
  const entries = await parseTokenFile(path, await readSecret(path, decodeSettings));
  const tokens = entries.map(({ name, role, scopes, expires, certificate }) => ({
    name,
    role,
    certificate,
    prefixes: scopes?.map(
      ({ bucket, prefix }) => `${bucket}:${Buffer.from(prefix).toString("utf8")}`,
    ),
    expires: Number.isFinite(expires) ? new Date(expires).toISOString() : undefined,
  }));
  const table = formatTable(tokens, {
    name: (entry) => entry.name,
    role: (entry) => entry.role,
    prefixes: (entry) => entry.prefixes?.join(" ") ?? "everything",
    expires: (entry) => entry.expires ?? "never",
    certificate: (entry) => entry.certificate ?? "",
  });
  await invocation.output.result({ tokens }, table);
}

async function revokeToken(invocation: Invocation, name: string | undefined): Promise<void> {
  if (name === undefined) throw usageError("missing token name", 'see "kvctl token list"');
  const path = requireFile(tokenFilePath(invocation));
  const records = await readTokenFile(path);
  const rest = records.filter((record) => record.name !== name);
  if (rest.length === records.length) {
    throw new CommandError("NOT_FOUND", `${path} has no token ${JSON.stringify(name)}`, {
      hint: 'see "kvctl token list"',
    });
  }
  await writeTokenFile(path, rest);
  await invocation.output.result({ name, file: path }, `revoked token ${name}\n`);
}

async function createPeerSecret({ output }: Invocation, path: string | undefined): Promise<void> {
  if (path === undefined)
    throw usageError("missing output file", "example: kvctl token secret peer.secret");
  const { randomBytes } = await import("node:crypto");
  const content = `${randomBytes(secretBytes).toString("base64url")}\n`;
  await writeNewFile(path, content, 0o600);
  await output.result({ file: path }, `wrote ${path}; copy it to every node of the cluster\n`);
  if (!output.json) output.note(`kvctl serve --peer-secret-file ${path} …`);
}

function tokenFilePath({ options }: Invocation): string {
  const { tokenFile } = options;
  if (typeof tokenFile === "string" && tokenFile !== "") return tokenFile;
  throw usageError("missing --token-file", 'use the same file as "kvctl serve --token-file"');
}

async function parseExpiry(given: unknown): Promise<string | undefined> {
  if (given === undefined) return undefined;
  const text = String(given);
  if (!/^\d{4}-\d\d-\d\d/.test(text)) {
    return new Date(Date.now() + parseDuration(text)).toISOString();
  }
  const time = (await import("../../src/server/auth/tokens.ts")).parseDate(text);
  if (Number.isNaN(time))
    throw usageError(
      `--expires must be a date, or a time with its offset, got ${text}`,
      "use a form such as 2030-01-31 or 2030-01-31T12:00:00Z",
    );
  if (time <= Date.now()) throw usageError(`--expires ${text} is in the past`);
  // Nodes of every release read these two forms.
  return text.includes(":") ? new Date(time).toISOString() : text;
}

async function readTokenFile(path: string): Promise<readonly TokenRecord[]> {
  if (!exists(path)) return [];
  const text = await readSecret(path, decodeSettings);
  await parseTokenFile(path, text);
  return (JSON.parse(text) as { readonly tokens: readonly TokenRecord[] }).tokens;
}

/** Validates the records with the server's parser before writing them. */
async function writeTokenFile(path: string, records: readonly TokenRecord[]): Promise<void> {
  const text = `${JSON.stringify({ tokens: records }, undefined, 2)}\n`;
  await parseTokenFile(path, text, 'see "kvctl token --help"');
  await writeSecret(path, text);
}

/** `hint` replaces the default advice for CONFIG_INVALID, which is about "kvctl serve". */
async function parseTokenFile(
  path: string,
  text: string,
  hint = invalidFileHint,
): Promise<readonly TokenEntry[]> {
  const { parseTokens } = await import("../../src/server/auth/tokens.ts");
  try {
    return parseTokens(text, path).all;
  } catch (error) {
    throw Object.assign(error as Error, { hint });
  }
}

function requireFile(path: string): string {
  if (exists(path)) return path;
  throw new CommandError("FILE", `${path} does not exist`, {
    hint: 'create the file with "kvctl token create"',
  });
}
