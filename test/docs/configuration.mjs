/** Builds the settings reference from `NodeConfig`, its validation errors and `serve --help`. */
import { fieldsOf } from "./api.mjs";
import { kvctl } from "./cli.mjs";
import { code, page, table } from "./markdown.mjs";

/**
 * The documented default of each setting. The list is written by hand because many defaults are
 * computed at startup. reference.test.ts checks the defaults that the schema defines.
 */
export const defaults = {
  data: "required",
  listen: "the previous address, or `127.0.0.1:7400`",
  advertise: "the listen address",
  join: "`[]`",
  bootstrapExpect: "none",
  stage: "`false`",
  dc: "`dc1`",
  rack: "`rack1`",
  weight: "`1`",
  n: "`3`",
  r: "a majority of n",
  w: "a majority of n",
  partitions: "`256`",
  durability: "`sync`",
  tlsCert: "none",
  tlsKey: "none",
  tlsCa: "none",
  peerSecretFile: "none",
  tokenFile: "none",
  insecure: "`false`",
  httpIdleTimeoutMs: "65,000",
  memtableBytes: "16 MiB; less with under 1 GiB of memory",
  cacheBytes: "1/8 of memory, at most 104 MiB",
  vectorEntriesMax: "unlimited",
  scrubBytesPerSecond: "`8388608`",
  scrubIntervalMs: "`30000`",
  joinMsMax: "`60000`; unlimited with `bootstrapExpect`",
  checkpoints: "`DATA-checkpoints` or `DATA/checkpoints`",
  backups: "as `checkpoints`",
  logLevel: "`info`; `silent` with `startNode()`",
  tuning: "`{}`",
};

export async function configurationPage({ startNode }) {
  const settings = fieldsOf("NodeConfig");
  const engineOptions = new Map(
    fieldsOf("EngineOptions").map(({ name, comment }) => [name, comment]),
  );
  const options = kvctl("serve", "--help").matchAll(/^ {2}(--[\w-]+).*? {2,}(.+(?:\n {3,}.+)*)/gm);
  const flags = new Map([...options].map(([, flag, help]) => [flag, help]));
  // Pass null, which is always invalid, for every setting. The resulting validation error lists the
  // values that each setting accepts.
  const invalid = Object.fromEntries(settings.map(({ name }) => [name, null]));
  const { message } = await startNode(invalid).catch((error) => error);
  const rows = settings.map(({ name, type, comment }) => {
    if (!(name in defaults)) throw new Error(`add ${name} to test/docs/configuration.mjs`);
    const flag = `--${name.replace(/[A-Z]/g, "-$&").toLowerCase()}`;
    const meaning = comment || flags.get(flag) || engineOptions.get(name);
    if (!meaning) throw new Error(`add a doc comment to NodeConfig.${name}`);
    const variable = `EVERWRITE_${name.replace(/[A-Z]/g, "_$&").toUpperCase()}`;
    const accepted = message.match(new RegExp(`^ *${name} must be (.+), got`, "m"))?.[1];
    return [
      code(name),
      flags.has(flag) ? code(flag) : "none",
      // Settings that take an object have no environment variable.
      type.includes("Record<") ? "none" : code(variable),
      defaults[name],
      accepted ?? code(type),
      meaning,
    ];
  });
  return page(
    "Node configuration",
    "`kvctl serve` reads settings from a JSON file (`--config FILE`), environment variables and\n" +
      "flags. Flags override variables, and variables override the file. `startNode()` takes the same\n" +
      "object as the file. [Operations](operations.md#deploy) has an example.",
    "Relative paths are resolved against the working directory. In flags and variables, lists are\n" +
      "comma-separated. Boolean variables take `true`, `false`, `1` or `0`. Unknown or invalid\n" +
      "settings fail with `CONFIG_INVALID`.",
    table(["Setting", "Flag", "Environment variable", "Default", "Values", "Meaning"], rows),
    "See also the options of the [engine](api-engine.md#engineoptions) and the\n" +
      "[client](api-client.md#connectoptions), and [kvctl's variables](scripting.md#environment-variables).",
  );
}
