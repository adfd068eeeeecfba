/** Creates the cluster's TLS certificates with `kvctl cert`. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { TlsOptions } from "../../src/index.ts";
import { runSystemCommand } from "./commands.ts";

export interface ClusterCertificates {
  readonly nodeFlags: readonly string[];
  readonly client: TlsOptions;
}

export function createClusterCertificates(
  directory: string,
  options: { readonly hosts: readonly string[]; readonly package: string },
): ClusterCertificates {
  const kvctl = join(options.package, "bin", "kvctl.js");
  const cert = (...args: readonly string[]): void => {
    runSystemCommand(process.execPath, kvctl, "cert", ...args, "--dir", directory);
  };
  const file = (name: string): string => join(directory, name);
  const read = (name: string): string => readFileSync(file(name), "utf8");
  cert("create-ca");
  cert("create-node", options.hosts.join(","));
  cert("create-client", "nemesis", "--role", "admin");
  return {
    nodeFlags: [
      ...["--tls-cert", file("node.crt"), "--tls-key", file("node.key")],
      ...["--tls-ca", file("ca.crt")],
    ],
    client: {
      ca: read("ca.crt"),
      cert: read("client.nemesis.crt"),
      key: read("client.nemesis.key"),
    },
  };
}
