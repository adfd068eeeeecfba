/**
 * Collects the public API and CLI names of a build, as lines of the form `section path: name name
 * …`.
 */
import {
  collectCluster,
  collectEmbedded,
  collectHelp,
  collectOpened,
  collectOperations,
  collectSettings,
} from "./cli-surface.mjs";
import { collectHttp } from "./http-surface.mjs";
import { collectRedis } from "./redis-surface.mjs";
import { collectTypes } from "./type-surface.mjs";

const collectors = {
  runtime: collectRuntime,
  types: collectTypes,
  errors: collectErrors,
  help: collectHelp,
  embedded: collectEmbedded,
  opened: collectOpened,
  cluster: collectCluster,
  settings: collectSettings,
  operations: collectOperations,
  http: collectHttp,
  redis: collectRedis,
};

export const sections = Object.keys(collectors);

/** Returns the lines of one section. */
export async function collectSurface(build, section) {
  const paths = new Map();
  const record = (path, name) => paths.set(path, (paths.get(path) ?? new Set()).add(name));
  await collectors[section](build, record);
  return [...paths].map(([path, names]) => `${path}: ${[...names].sort().join(" ")}`).sort();
}

async function collectRuntime(build, record) {
  for (const entry of Object.keys(build.manifest.exports)) record("runtime entry points", entry);
  for (const entry of [".", "./engine", "./level", "./keyv", "./unstorage"]) {
    for (const [name, value] of Object.entries(await build.import(entry))) {
      record(`runtime ${build.manifest.name}${entry.slice(1)}`, `${name}=${typeof value}`);
    }
  }
}

async function collectErrors(build, record) {
  const { clusterCodes, engineCodes } = await build.import();
  const explained = JSON.parse(await build.output(["explain", "--json"]));
  const kvctl = Object.fromEntries(explained.map((entry) => [entry.code, entry]));
  for (const [registry, codes] of Object.entries({ clusterCodes, engineCodes, kvctl })) {
    for (const [code, entry] of Object.entries(codes)) {
      record(`errors ${code}`, `${registry}(exit=${entry.exit},applied=${entry.applied})`);
      for (const field of Object.keys(entry)) record(`errors ${registry} fields`, field);
    }
  }
}
