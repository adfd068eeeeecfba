/**
 * Extracts the nodes that each file in examples/deploy would start: host name, command line,
 * environment, mount points and readiness checks.
 */
import { readFileSync } from "node:fs";
import { parse, parseAllDocuments } from "yaml";

const read = (name) =>
  readFileSync(new URL(`../../examples/deploy/${name}`, import.meta.url), "utf8");

const dockerfile = read("Dockerfile");
const entrypoint = JSON.parse(/^ENTRYPOINT (.*)/m.exec(dockerfile)[1]);
const imageEnv = Object.fromEntries(
  [...dockerfile.matchAll(/^ENV (\w+)=(.*)/gm)].map((match) => match.slice(1)),
);

/** Like the kubelet, the probe neither verifies nor presents a certificate. */
function httpProbe({ scheme, port, path }) {
  return ["curl", "--fail", "--silent", "--insecure", `${scheme}://127.0.0.1:${port}${path}`];
}

function compose() {
  const { services } = parse(read("compose.yaml"), { merge: true });
  return Object.entries(services).map(([host, service]) => ({
    host,
    command: [...entrypoint, ...service.command],
    env: { ...imageEnv, ...service.environment },
    volumePath: service.volumes[0].split(":")[1],
    secretsPath: service.volumes[1].split(":")[1],
    liveness: [],
    readiness: service.healthcheck.test.slice(1),
  }));
}

function statefulset() {
  const documents = parseAllDocuments(read("statefulset.yaml")).map((one) => one.toJS());
  const { metadata, spec } = documents.find(({ kind }) => kind === "StatefulSet");
  const [container] = spec.template.spec.containers;
  const mountPath = (name) => container.volumeMounts.find((one) => one.name === name).mountPath;
  return Array.from({ length: spec.replicas }, (_, ordinal) => {
    const pod = `${metadata.name}-${ordinal}`;
    const fields = { "metadata.name": pod, "metadata.namespace": "default" };
    const env = { ...imageEnv };
    const expand = (text) => text.replace(/\$\((\w+)\)/g, (whole, name) => env[name] ?? whole);
    for (const { name, value, valueFrom } of container.env) {
      env[name] = valueFrom ? fields[valueFrom.fieldRef.fieldPath] : expand(value);
    }
    return {
      host: `${pod}.${spec.serviceName}.default.svc`,
      command: [...entrypoint, ...container.args.map(expand)],
      env,
      volumePath: mountPath("data"),
      secretsPath: mountPath("tls"),
      liveness: [container.startupProbe, container.livenessProbe].map((one) =>
        httpProbe(one.httpGet),
      ),
      readiness: httpProbe(container.readinessProbe.httpGet),
    };
  });
}

function systemd() {
  const unit = read("everwrite.service").replaceAll("\\\n", " ");
  return ["db1", "db2", "db3"].map((host) => ({
    host,
    command: /^ExecStart=(.*)/m.exec(unit)[1].replaceAll("%H", host).split(/\s+/),
    env: {},
    volumePath: `/var/lib/${/^StateDirectory=(.*)/m.exec(unit)[1]}`,
    secretsPath: "/etc/everwrite",
    liveness: [],
    readiness: httpProbe({ scheme: "https", port: 7400, path: "/readyz" }),
  }));
}

export const deployments = { compose, statefulset, systemd };
