/** `npm run campaign -- NAME [FLAG…]` runs a campaign. README.md in this folder describes them. */
import { execSync } from "node:child_process";

/** Campaigns that run the built package, with the path of each script. */
const usingBuild = {
  adapters: "./adapters/main.mjs",
  adversary: "./adversary.mjs",
  backups: "./transfers/backups.mjs",
  "batch-kills": "./batch-kills/main.mjs",
  checkpoints: "./transfers/checkpoints.mjs",
  "deploy-check": "./deploy.mjs",
  growth: "./growth.mjs",
  heap: "./heap/main.mjs",
  linearizability: "./linearizability/main.mjs",
  macos: "./macos/main.mjs",
  nemesis: "../nemesis/run.mjs",
  "power-cut": "./power-cut.mjs",
  prometheus: "./prometheus.mjs",
  "redis-clients": "./redis-clients/main.mjs",
  runtimes: "../runtimes/run.mjs",
  sharing: "./sharing/main.mjs",
  transfers: "./transfers/main.mjs",
  upgrade: "./upgrade.mjs",
};
const scripts = {
  ...usingBuild,
  crash: "./crash.mjs",
  "sim-mutants": "./sim-mutants.mjs",
  soak: "./soak/main.mjs",
  sweep: "./sweep.mjs",
  windows: "./windows/main.mjs",
};
/** Campaigns in TypeScript, with the folder of each main.ts. */
const programs = {
  fuzz: "fuzz",
  kills: "simulator/kills",
  scale: "simulator/scale",
  "scale-out": "simulator/scale-out",
};
const names = Object.keys({ ...scripts, ...programs }).sort();

// The campaign runs in this process, so it receives signals and reads its flags from `argv`.
const [name] = process.argv.splice(2, 1);
if (!names.includes(name)) {
  if (name !== undefined) console.error(`there is no campaign "${name}"`);
  console.error(`usage: npm run campaign -- NAME [FLAG…]\ncampaigns: ${names.join(", ")}`);
  process.exit(2);
}
if (name in usingBuild) execSync("npm run --silent build", { stdio: "inherit" });
if (name in scripts) await import(scripts[name]);
else (await import("../support/programs.mjs")).runMain(programs[name]);
