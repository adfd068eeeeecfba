/** The other engines, in the order of the tables. The package omits them. */
import { option, subsetOf } from "../lib/options.ts";
import { installPeers } from "../runner/peers.ts";
import type { PeerEngines } from "./engines.ts";
import type { PeerAdapter } from "./target.ts";
import { classicLevel } from "./targets/classic-level.ts";
import { lmdb } from "./targets/lmdb.ts";
import { rocksdb } from "./targets/rocksdb.ts";
import { sqlite } from "./targets/sqlite.ts";

export const peerAdapters: readonly PeerAdapter[] = [classicLevel, lmdb, rocksdb, sqlite];
const peerNames = peerAdapters.map(({ name }) => name);

export const peerEngines: PeerEngines = {
  option: (defaultText) =>
    option(
      "--peers <names>",
      `engines to compare with: ${peerNames.join(", ")}, or none`,
      (text) => (text === "none" ? [] : subsetOf(peerNames)(text)),
      defaultText,
    ),
  install(names, run) {
    const selected = peerAdapters.filter(({ name }) => names.includes(name));
    return installPeers(selected, run).map(({ name, notes }) => {
      run.footnote(...notes.map((line) => `${name}: ${line}`));
      return { kind: "peer", name };
    });
  },
};
