/**
 * cert: creates a CA and the node and client certificates for a TLS cluster. Each action writes a
 * certificate and its key, then prints the next command to run. Files are never overwritten.
 */

import { join } from "node:path";
import { decodePem } from "../../src/settings-text.ts";
import type { Holder, Role } from "../lib/certificates/authority.ts";
import type { Pair } from "../lib/certificates/certificate.ts";
import type { CommandSpec, Invocation } from "../lib/command.ts";
import { CommandError, exits, usage } from "../lib/exit.ts";
import { exists, makePrivateDirectory, readText, removeFile, writeNewFile } from "../lib/files.ts";

export const certCommand: CommandSpec = {
  name: "cert",
  summary: "create TLS certificates: create-ca, create-node HOST,IP…, create-client NAME",
  arguments: [
    ["<action>", "create-ca, create-node or create-client"],
    ["[subject]", "a node's comma-separated host names and IP addresses, or a client name"],
  ],
  options: [
    ["--dir <dir>", "certificate directory, created by create-ca (default certs)"],
    ["--days <n>", "validity in days (default 3650 for the CA, otherwise 825)"],
    ["--role <role>", "client role: read (default), write or admin"],
    ["--name <name>", "base name of the node's certificate and key files (default node)"],
  ],
  examples: [
    "kvctl cert create-ca --dir certs",
    "kvctl cert create-node localhost,127.0.0.1 --dir certs",
    "kvctl cert create-client ada --role admin --dir certs",
  ],
  run: cert,
};

const authorityDays = 3650;
const holderDays = 825;
const daysMax = 36_500;
const roles: readonly Role[] = ["admin", "write", "read"];

async function cert(invocation: Invocation): Promise<number> {
  const [action] = invocation.args;
  if (action === "create-ca") return createCa(invocation);
  if (action === "create-node") return createNode(invocation);
  if (action === "create-client") return createClient(invocation);
  throw usage(
    `unknown cert action ${JSON.stringify(action)}`,
    "kvctl cert create-ca, create-node HOST,IP or create-client NAME",
  );
}

async function createCa(invocation: Invocation): Promise<number> {
  refuseOptions(invocation, ["role", "name"]);
  if (invocation.args[1] !== undefined) throw usage("create-ca takes no name");
  const days = daysOf(invocation, authorityDays);
  const directory = directoryOf(invocation);
  await makePrivateDirectory(directory);
  const files = filesOf(directory, "ca");
  await refuseExisting(files);
  const { createAuthority, validFor } = await import("../lib/certificates/authority.ts");
  const pair = createAuthority(validFor(days));
  await write(files, pair);
  return told(invocation, { files, pair }, [
    `Keep ${files.key} offline: it can issue node and client certificates for this cluster.`,
    "next: create a node certificate with every host name and IP address of the nodes",
    `  kvctl cert create-node localhost,127.0.0.1 --dir ${directory}`,
  ]);
}

async function createNode(invocation: Invocation): Promise<number> {
  refuseOptions(invocation, ["role"]);
  const [, list] = invocation.args;
  if (list === undefined) {
    throw usage("missing host names", "kvctl cert create-node node1.example.com,10.0.0.1");
  }
  const { checkName, parseHosts } = await import("../lib/certificates/authority.ts");
  const hosts = parseHosts(list);
  const given = invocation.options["name"];
  const name = checkName(typeof given === "string" ? given : "node");
  const directory = directoryOf(invocation);
  const { files, pair } = await issueInto(invocation, name, { kind: "node", name, hosts });
  const tls = flagsOf(directory, files);
  return told(invocation, { files, pair }, [
    "next: create a client certificate, then start the nodes",
    `  kvctl cert create-client NAME --role admin --dir ${directory}`,
    `  kvctl serve --data n1 --listen ${hosts[0]}:7400 ${tls}`,
    `  kvctl serve --data n2 --listen ${hosts[0]}:7401 --join ${hosts[0]}:7400 ${tls}`,
  ]);
}

async function createClient(invocation: Invocation): Promise<number> {
  refuseOptions(invocation, ["name"]);
  const [, given] = invocation.args;
  if (given === undefined)
    throw usage("missing client name", "kvctl cert create-client NAME --role read");
  const { checkName } = await import("../lib/certificates/authority.ts");
  const name = checkName(given);
  const role = roleOf(invocation);
  const directory = directoryOf(invocation);
  const stem = `client.${name}`;
  const { files, pair } = await issueInto(invocation, stem, { kind: "client", name, role });
  const tls = flagsOf(directory, files);
  return told(invocation, { files, pair }, [
    `client ${name} has ${meanings[role]} access. next:`,
    `  kvctl -e HOST:7400 ${tls} ${role === "read" ? "get greeting" : "put greeting hello"}`,
  ]);
}

const meanings: Readonly<Record<Role, string>> = {
  read: "read",
  write: "read and write",
  admin: "read, write and admin",
};

function flagsOf(directory: string, { certificate, key }: Pair): string {
  return `--tls-ca ${join(directory, "ca.crt")} --tls-cert ${certificate} --tls-key ${key}`;
}

async function issueInto(invocation: Invocation, stem: string, holder: Holder) {
  const directory = directoryOf(invocation);
  const days = daysOf(invocation, holderDays);
  const files = filesOf(directory, stem);
  const authority = filesOf(directory, "ca");
  if (!exists(authority.certificate) || !exists(authority.key)) {
    throw new CommandError("FILE", `no CA in ${directory}: ca.crt or ca.key is missing`, {
      hint: `create one with kvctl cert create-ca --dir ${directory}`,
    });
  }
  await refuseExisting(files);
  const { issue, validFor } = await import("../lib/certificates/authority.ts");
  const pair = issue(
    {
      certificate: await readText(authority.certificate, decodePem),
      key: await readText(authority.key, decodePem),
    },
    holder,
    validFor(days),
  );
  await write(files, pair);
  return { files, pair };
}

function filesOf(directory: string, stem: string): Pair {
  return { certificate: join(directory, `${stem}.crt`), key: join(directory, `${stem}.key`) };
}

async function refuseExisting({ certificate, key }: Pair): Promise<void> {
  const there = [certificate, key].find(exists);
  if (there !== undefined) {
    throw new CommandError("FILE_EXISTS", `${there} already exists and will not be overwritten`);
  }
}

/** Writes both files or neither, because a leftover file would block a retry. */
async function write(files: Pair, pair: Pair): Promise<void> {
  await writeNewFile(files.key, pair.key, { mode: 0o600 });
  try {
    await writeNewFile(files.certificate, pair.certificate, { mode: 0o644 });
  } catch (error) {
    await removeFile(files.key);
    throw error;
  }
}

async function told(
  { output }: Invocation,
  { files, pair }: { readonly files: Pair; readonly pair: Pair },
  lines: readonly string[],
): Promise<number> {
  const { X509Certificate } = await import("node:crypto");
  const { subject, subjectAltName, validTo, fingerprint256 } = new X509Certificate(
    pair.certificate,
  );
  const until = new Date(validTo).toISOString();
  const said = {
    certificate: files.certificate,
    key: files.key,
    until,
    subject: subject.replaceAll("\n", ", "),
    names: subjectAltName,
    fingerprint256,
  };
  const head = `wrote ${files.certificate} and ${files.key}, valid until ${until.slice(0, 10)}\n`;
  await output.result(said, head);
  if (!output.json) for (const line of lines) output.note(line);
  return exits.ok;
}

function directoryOf({ options }: Invocation): string {
  const { dir } = options;
  return typeof dir === "string" && dir !== "" ? dir : "certs";
}

function daysOf({ options }: Invocation, otherwise: number): number {
  const { days } = options;
  if (days === undefined) return otherwise;
  const count = /^\d+$/.test(String(days)) ? Number(days) : 0;
  if (count >= 1 && count <= daysMax) return count;
  throw usage(`--days must be an integer from 1 to ${daysMax}, got ${JSON.stringify(days)}`);
}

function roleOf({ options }: Invocation): Role {
  const { role = "read" } = options;
  const known = roles.find((name) => name === role);
  if (known !== undefined) return known;
  throw usage(`--role must be read, write or admin, got ${JSON.stringify(role)}`);
}

function refuseOptions({ options }: Invocation, names: readonly string[]): void {
  const misplaced = names.find((name) => options[name] !== undefined);
  if (misplaced !== undefined) throw usage(`--${misplaced} does not apply to this cert action`);
}
