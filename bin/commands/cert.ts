/**
 * cert: creates a CA and the node and client certificates for a TLS cluster. Each action writes a
 * certificate and its key, then prints the next command to run. Files are never overwritten.
 */

import { join } from "node:path";
import { decodePem } from "../../src/settings/settings-text.ts";
import type { CertificateIdentity, CertificateRole } from "../certificates/authority.ts";
import type { CertificatePair } from "../certificates/certificate.ts";
import type { CommandSpec, Invocation } from "../cli/command.ts";
import { CommandError, usageError } from "../cli/exit.ts";
import { exists, makePrivateDirectory, readText, removeFile, writeNewFile } from "../cli/files.ts";
import { accessByRole, roles } from "./token.ts";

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
    ["--name <name>", "the node's name in the certificate and in file names (default node)"],
  ],
  examples: [
    "kvctl cert create-ca --dir certs",
    "kvctl cert create-node localhost,127.0.0.1 --dir certs",
    "kvctl cert create-client ada --role admin --dir certs",
  ],
  run: cert,
};

const defaultCaDays = 3650;
const defaultLeafDays = 825;
const validityDaysMax = 36_500;

async function cert(invocation: Invocation): Promise<void> {
  const [action] = invocation.args;
  if (action === "create-ca") return createCa(invocation);
  if (action === "create-node") return createNodeCertificate(invocation);
  if (action === "create-client") return createClientCertificate(invocation);
  throw usageError(
    `unknown cert action ${JSON.stringify(action)}`,
    "use create-ca, create-node or create-client",
  );
}

async function createCa(invocation: Invocation): Promise<void> {
  rejectInapplicableOptions(invocation, ["role", "name"]);
  if (invocation.args[1] !== undefined) throw usageError("create-ca takes no name");
  const days = parseDays(invocation, defaultCaDays);
  const directory = certificateDirectory(invocation);
  await makePrivateDirectory(directory);
  const files = certificatePaths(directory, "ca");
  rejectExistingFiles(files);
  const { createAuthority, validFor } = await import("../certificates/authority.ts");
  const pair = await createAuthority(validFor(days));
  await writeKeyAndCertificate(files, pair);
  return printCreated(invocation, { files, pair }, [
    `Keep ${files.key} offline: it can issue node and client certificates for this cluster.`,
    "next: create one certificate per node, listing that node's host names and IP addresses",
    `  kvctl cert create-node HOST,IP --name NODE --dir ${directory}`,
  ]);
}

async function createNodeCertificate(invocation: Invocation): Promise<void> {
  rejectInapplicableOptions(invocation, ["role"]);
  const [, list] = invocation.args;
  if (list === undefined) {
    throw usageError(
      "missing host names",
      "example: kvctl cert create-node node1.example.com,10.0.0.1",
    );
  }
  const { validateCertificateName, parseHosts } = await import("../certificates/authority.ts");
  const hosts = parseHosts(list);
  const given = invocation.options["name"];
  const name = validateCertificateName(typeof given === "string" ? given : "node");
  const issued = await issueAndWrite(invocation, name, { kind: "node", name, hosts });
  const { directory, tls } = issued;
  return printCreated(invocation, issued, [
    "next: create a client certificate, then start the nodes; for two nodes on this host:",
    `  kvctl cert create-client NAME --role admin --dir ${directory}`,
    `  kvctl serve --data n1 --listen ${hosts[0]}:7400 ${tls}`,
    `  kvctl serve --data n2 --listen ${hosts[0]}:7401 --join ${hosts[0]}:7400 ${tls}`,
  ]);
}

async function createClientCertificate(invocation: Invocation): Promise<void> {
  rejectInapplicableOptions(invocation, ["name"]);
  const [, given] = invocation.args;
  if (given === undefined)
    throw usageError("missing client name", "example: kvctl cert create-client NAME --role read");
  const { validateCertificateName } = await import("../certificates/authority.ts");
  const name = validateCertificateName(given);
  const role = parseRole(invocation);
  const issued = await issueAndWrite(invocation, `client.${name}`, { kind: "client", name, role });
  const { tls } = issued;
  return printCreated(invocation, issued, [
    `client ${name} has ${accessByRole[role]} access. next:`,
    `  kvctl -e HOST:7400 ${tls} ${role === "read" ? "get greeting" : "put greeting hello"}`,
  ]);
}

async function issueAndWrite(invocation: Invocation, stem: string, identity: CertificateIdentity) {
  const directory = certificateDirectory(invocation);
  const days = parseDays(invocation, defaultLeafDays);
  const files = certificatePaths(directory, stem);
  const authority = certificatePaths(directory, "ca");
  if (!exists(authority.certificate) || !exists(authority.key)) {
    throw new CommandError("FILE", `no CA in ${directory}: ca.crt or ca.key is missing`, {
      hint: `create one with "kvctl cert create-ca --dir ${directory}"`,
    });
  }
  rejectExistingFiles(files);
  const { issueCertificate, validFor } = await import("../certificates/authority.ts");
  const certificate = await readText(authority.certificate, decodePem);
  const key = await readText(authority.key, decodePem);
  const pair = await issueCertificate({ certificate, key }, identity, validFor(days));
  await writeKeyAndCertificate(files, pair);
  const tls = `--tls-ca ${authority.certificate} --tls-cert ${files.certificate} --tls-key ${files.key}`;
  return { directory, files, pair, tls };
}

function certificatePaths(directory: string, stem: string): CertificatePair {
  return { certificate: join(directory, `${stem}.crt`), key: join(directory, `${stem}.key`) };
}

function rejectExistingFiles({ certificate, key }: CertificatePair): void {
  const existing = [certificate, key].find(exists);
  if (existing !== undefined) {
    throw new CommandError("FILE_EXISTS", `${existing} already exists and will not be overwritten`);
  }
}

/**
 * Writes a key and its certificate. If the certificate write fails, deletes the key file, because a
 * retry would refuse to overwrite it.
 */
async function writeKeyAndCertificate(
  files: CertificatePair,
  pair: CertificatePair,
): Promise<void> {
  await writeNewFile(files.key, pair.key, 0o600);
  try {
    await writeNewFile(files.certificate, pair.certificate, 0o644);
  } catch (error) {
    await removeFile(files.key);
    throw error;
  }
}

async function printCreated(
  { output }: Invocation,
  { files, pair }: { readonly files: CertificatePair; readonly pair: CertificatePair },
  lines: readonly string[],
): Promise<void> {
  const { X509Certificate } = await import("node:crypto");
  const parsed = new X509Certificate(pair.certificate);
  const until = new Date(parsed.validTo).toISOString();
  const subject = parsed.subject.replaceAll("\n", ", ");
  const { subjectAltName: names, fingerprint256 } = parsed;
  const head = `wrote ${files.certificate} and ${files.key}, valid until ${until.slice(0, 10)}\n`;
  await output.result({ ...files, until, subject, names, fingerprint256 }, head);
  if (!output.json) for (const line of lines) output.note(line);
}

function certificateDirectory({ options }: Invocation): string {
  const { dir } = options;
  return typeof dir === "string" && dir !== "" ? dir : "certs";
}

function parseDays({ options }: Invocation, defaultDays: number): number {
  const { days } = options;
  if (days === undefined) return defaultDays;
  const count = /^\d+$/.test(String(days)) ? Number(days) : 0;
  if (count >= 1 && count <= validityDaysMax) return count;
  throw usageError(
    `--days must be an integer from 1 to ${validityDaysMax}, got ${JSON.stringify(days)}`,
  );
}

function parseRole({ options }: Invocation): CertificateRole {
  const { role = "read" } = options;
  const known = roles.find((name) => name === role);
  if (known !== undefined) return known;
  throw usageError(`--role must be read, write or admin, got ${JSON.stringify(role)}`);
}

function rejectInapplicableOptions({ options }: Invocation, names: readonly string[]): void {
  const misplaced = names.find((name) => options[name] !== undefined);
  if (misplaced !== undefined)
    throw usageError(`--${misplaced} does not apply to this cert action`);
}
