/** Disk faults: full disks, slow syncs and power cuts. */
import { areMostReady, isOn, type Kind, victim } from "./kind.ts";
import { wait } from "./lanes.ts";
import { between } from "./schedule.ts";

/** Time for a node to notice a full disk. It checks free space when a WAL file fills. */
const fillingMs = 5_000;
/** Exceeds the delay before fallback nodes deliver their hints. */
const refusingMs = 5_000;
/** Maximum time for which syncs stall before a power cut. */
const sagMsMax = 1_500;

export const fullDisk: Kind = {
  name: "full-disk",
  everyMs: 14_000,
  needs: ["memory-disk"],
  strike: ({ memory, cluster, mending }, random) => {
    const ms = between(random, 1_000, 6_000);
    const leftBytes = random.below(1 << 18);
    const nodes = cluster.nodes.filter((node) => isOn(node, memory));
    if (memory === undefined || nodes.length === 0) return "";
    for (const node of nodes) node.excuse("disk");
    memory.fill(leftBytes);
    // Disk exits stay allowed: a node that starts on a full disk may exit long after it is freed.
    mending.later(ms, () => memory.free());
    const who = nodes.map(({ place }) => place).join(" ");
    return `disk of node ${who} has ${leftBytes} bytes free for ${ms} ms`;
  },
};

/**
 * Fills the disks of one rack and pauses its nodes, so that some writes exist only as hints. The
 * resumed nodes reject those hints until space is freed.
 */
export const fullRack: Kind = {
  name: "full-rack",
  everyMs: 20_000,
  needs: ["image", "signals"],
  strike: (scene, random) => {
    const { image, cluster, mending } = scene;
    const leftBytes = between(random, 1 << 18, 1 << 19);
    const stillMs = between(random, 5_000, 7_000);
    const nodes = cluster.nodes.filter((node) => isOn(node, image));
    if (image === undefined || nodes.length === 0 || !areMostReady(scene)) return "";
    for (const node of nodes) node.excuse("disk");
    image.fill(leftBytes);
    const goOn = (): void => {
      for (const node of nodes) node.resume();
      mending.later(refusingMs, () => image.free());
    };
    mending.later(fillingMs, () => {
      for (const node of nodes) node.pause();
      mending.later(stillMs, goOn);
    });
    const who = nodes.map(({ place }) => place).join(" ");
    const soon = `will be paused for ${stillMs} ms`;
    return `nodes ${who} have ${leftBytes} bytes free and ${soon}`;
  },
};

/** Delays the syncs of one node, or of all nodes as on shared storage. */
export const slowDisk: Kind = {
  name: "slow-disk",
  everyMs: 8_000,
  needs: [],
  strike: (scene, random) => {
    const ms = between(random, 1_000, 6_000);
    const syncMs = between(random, 20, 300);
    const isShared = random.below(2) === 0;
    const one = victim(scene, random);
    const nodes = isShared ? scene.cluster.live : [one].filter((node) => node !== undefined);
    if (nodes.length === 0) return "";
    for (const node of nodes) node.syncs.holdBack(syncMs);
    scene.mending.later(ms, () => {
      for (const node of nodes) node.syncs.letGo();
    });
    const who = nodes.map(({ place }) => place).join(" ");
    return `syncs on nodes ${who} take ${syncMs} ms longer for ${ms} ms`;
  },
};

/** Cuts the power to one rack. Its nodes lose all unsynced data. */
export const powerCut: Kind = {
  name: "power-cut",
  everyMs: 18_000,
  needs: ["image"],
  strike: async (scene, random) => {
    const { image, cluster, mending } = scene;
    const awayMs = between(random, 0, 2_000);
    const sagMs = Math.max(0, between(random, -sagMsMax, sagMsMax));
    const nodes = cluster.nodes.filter((node) => isOn(node, image));
    if (image === undefined || nodes.length === 0 || !areMostReady(scene)) return "";
    // Stalled syncs expose a node that acknowledges writes before syncing them.
    if (sagMs > 0) for (const node of nodes) node.syncs.holdBack(sagMsMax);
    await wait(sagMs);
    // Freeze the nodes first, because a node without power cannot report disk errors to peers.
    for (const node of nodes) node.hold();
    image.cutPower();
    await Promise.all(nodes.map((node) => node.kill()));
    image.mountAgain();
    for (const node of nodes) {
      node.syncs.letGo();
      node.release();
      mending.later(awayMs, () => cluster.start(node));
    }
    const who = nodes.map(({ place }) => place).join(" ");
    const cut = `stall syncs for ${sagMs} ms, lose power and restart after ${awayMs} ms`;
    return `nodes ${who} ${cut}`;
  },
};
