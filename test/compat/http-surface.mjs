/** Collects a node's HTTP interface: routes, parameters, headers, JSON fields and metrics. */
import { spawnKvctl } from "../support/kvctl-process.mjs";
import { waitFor } from "../support/wait-for.mjs";
import { collector } from "./cli-surface.mjs";

const linuxOnlyMetric = /^process_(open_fds|max_fds|virtual_memory_bytes)$/;
/** Labels whose values depend on the release, the runtime or the histogram's bounds. */
const variableLabel = /^(version|major|minor|patch|le)$/;

export const collectHttp = collector("http", async (scenario) => {
  const { address } = await scenario.serve(
    "--data n1 --listen 127.0.0.1:0 --n 1 --redis 127.0.0.1:0",
  );
  scenario.env = { KVCTL_ENDPOINTS: address };
  await scenario.kvctl("bucket create b --ttl 1d");

  const observe = async (method, path, { headers = {}, body, note = "" } = {}) => {
    const label = `${method} ${path}${note}`;
    const options = { method, headers, body, redirect: "manual" };
    const response = await fetch(`http://${address}${path}`, options);
    const text = await response.text();
    const [type] = (response.headers.get("content-type") ?? "").split(";");
    scenario.record(label, `status=${response.status}`);
    if (type !== "") scenario.record(label, `type=${type}`);
    for (const name of response.headers.keys()) {
      if (/^(everwrite-|idempotent-|allow$|etag$|location$)/.test(name))
        scenario.record(label, name);
    }
    if (type.endsWith("json") && text !== "") {
      const value = JSON.parse(text);
      scenario.recordFields(label, value);
      if (value.code) scenario.record(label, `code=${value.code}`);
    }
    return response;
  };

  await observe("PUT", "/v1/kv/k?r=1&w=1&strict=true&ttlMs=3600000&timeoutMs=60000", { body: "a" });
  await observe("GET", "/v1/kv/k?r=1&strict=true&timeoutMs=60000");
  await observe("HEAD", "/v1/kv/k");
  await observe("PUT", "/v1/kv/k?blind=true", { body: "b" });
  const siblings = await observe("GET", "/v1/kv/k", { note: " (siblings)" });
  const context = { "Everwrite-Context": siblings.headers.get("Everwrite-Context") };
  await observe("PUT", "/v1/kv/k", { headers: context, body: "c", note: " (context)" });
  await observe("GET", "/v1/kv/k", { note: " (merged)" });
  const key = { headers: { "Everwrite-Key": ".." }, note: " (Everwrite-Key)" };
  await observe("PUT", "/v1/kv/?bucket=b", { ...key, body: "v" });
  await observe("GET", "/v1/kv/?bucket=b", key);
  await observe("DELETE", "/v1/kv/k?r=1&w=1&strict=true");
  await observe("PATCH", "/v1/kv/k");

  const json = (value) => ({
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(value),
  });
  await observe("PUT", "/v1/buckets/c", json({ consistent: true, ttlMs: 3_600_000 }));
  const ifAbsent = { headers: { "If-None-Match": "*" }, body: "v" };
  await observe("PUT", "/v1/kv/k?bucket=c", ifAbsent);
  await observe("PUT", "/v1/kv/k?bucket=c", { ...ifAbsent, note: " (exists)" });
  await observe("GET", "/v1/kv/k?bucket=c");
  await observe("POST", "/v1/kv/n?bucket=c", json({ increment: 1 }));
  await observe("GET", "/v1/kv/n?bucket=c&as=number");
  const entries = ["k", "new"].map((key) => ({ key, value: "v", ifAbsent: true }));
  await observe("POST", "/v1/batch/put?bucket=c&valueEncoding=utf8", json({ entries }));
  await observe("POST", "/v1/batch/get?bucket=c", json({ keys: ["k", "absent"] }));
  await observe("GET", "/v1/kv?bucket=c&values=true&limit=1");
  await observe("PUT", "/v1/ttl/k?bucket=c&ttlMs=3600000");
  const operations = [
    { type: "get", key: "k" },
    { type: "set", key: "k", value: "w" },
    { type: "increment", key: "n", by: 1 },
    { type: "delete", key: "new" },
  ];
  await observe("POST", "/v1/atomic?bucket=c&valueEncoding=utf8", json({ operations }));
  const check = json({ operations: [{ type: "check", key: "k", ifAbsent: true }] });
  await observe("POST", "/v1/atomic?bucket=c", { ...check, note: " (exists)" });
  await observe("PATCH", "/v1/kv/object?bucket=c", {
    headers: { "Content-Type": "application/merge-patch+json" },
    body: JSON.stringify({ field: 1 }),
  });
  for (const [note, increment] of [
    ["first", 1],
    ["repeated", 1],
    ["reused", 2],
  ]) {
    const { headers, body } = json({ increment });
    headers["Idempotency-Key"] = "once";
    await observe("POST", "/v1/kv/n?bucket=c", {
      headers,
      body,
      note: ` (Idempotency-Key, ${note})`,
    });
  }
  await recordWatch(scenario, address);
  await observe("PUT", "/v1/buckets/d", json({}));
  await observe("PATCH", "/v1/buckets/d", json({ ttlMs: 3_600_000 }));
  await observe("DELETE", "/v1/buckets/d");
  await observe("POST", "/v1/batch/delete?bucket=c", json({ keys: ["k"] }));
  await observe("DELETE", "/v1/kv?bucket=c&prefix=n");
  for (const path of [
    ...["/v1/kv/absent", "/v1/kv/k?r=9", "/v1/kv?bucket=b&prefix=.&limit=10", "/no-such-route"],
    ...["/v1/status", "/v1/ring", "/v1/buckets", "/console/"],
    ...["/livez", "/readyz", "/health", "/healthz", "/metrics"],
  ]) {
    await observe("GET", path);
  }

  recordOpenApi(scenario, await (await fetch(`http://${address}/v1/openapi.json`)).json());
  recordMetrics(scenario, await (await fetch(`http://${address}/metrics`)).text());
});

/** Records the events of a present and an absent key, over HTTP and from `kvctl watch`. */
async function recordWatch(scenario, address) {
  const hasReady = (text) => /"type":"ready".*\n/.test(text);
  const recordEvents = (label, text) => {
    for (const event of text.match(/\{.*/g).map((line) => JSON.parse(line)))
      scenario.recordFields(`${label} (${event.type})`, event);
  };
  const { body } = await fetch(`http://${address}/v1/watch?bucket=c&key=k&key=absent`);
  let text = "";
  for await (const chunk of body.pipeThrough(new TextDecoderStream())) {
    text += chunk;
    if (hasReady(text)) break;
  }
  recordEvents("GET /v1/watch", text);

  const args = ["-e", address, "watch", "k", "absent", "--bucket", "c", "--json"];
  const run = spawnKvctl(args, { kvctl: scenario.build.kvctlPath });
  await waitFor("the ready event", () => hasReady(run.stdout)).finally(() => run.end("SIGKILL"));
  recordEvents("kvctl watch", run.stdout);
}

function recordOpenApi(scenario, document) {
  const resolve = (item) =>
    item.$ref
      ?.split("/")
      .slice(1)
      .reduce((parent, name) => parent[name], document) ?? item;
  for (const [path, methods] of Object.entries(document.paths)) {
    for (const [method, { operationId, parameters = [], responses }] of Object.entries(methods)) {
      const record = (name) => scenario.record(`openapi ${method} ${path}`, name);
      record(`id=${operationId}`);
      for (const parameter of parameters.map(resolve)) record(`${parameter.in}=${parameter.name}`);
      for (const [status, response] of Object.entries(responses)) {
        record(status);
        for (const name of Object.keys(resolve(response).headers ?? {}))
          record(`${status}=${name}`);
      }
    }
  }
}

function recordMetrics(scenario, text) {
  for (const [, name, type] of text.matchAll(/^# TYPE (\w+) (\w+)$/gm)) {
    if (!linuxOnlyMetric.test(name)) scenario.record(`metric ${name}`, type);
  }
  for (const [, name, labels] of text.matchAll(/^(\w+)\{(.*)\} /gm)) {
    for (const [, label, value] of labels.matchAll(/(\w+)="([^"]*)"/g)) {
      scenario.record(`metric ${name}`, variableLabel.test(label) ? label : `${label}=${value}`);
    }
  }
}
