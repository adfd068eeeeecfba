/** Shopping carts on five nodes, through a partition. */
import { execFile } from "node:child_process";
import { readdirSync } from "node:fs";
import { promisify } from "node:util";
import { expect, onTestFinished, test } from "vitest";
import { isMerged } from "../../bin/demo/split-cart.ts";
import { connect } from "../../src/index.ts";
import { spawnSync } from "../support/blocking-spawn.mjs";
import { startDev } from "./dev-process.ts";
import { kvctl, scratch } from "./run-kvctl.ts";

test("demo --cart: patch keeps both changes, and a union restores the removed item", async () => {
  const temporary = scratch();
  const result = await kvctl(["demo", "--cart", "--json"], { env: { TMPDIR: temporary } });
  expect(result.code, result.stdout + result.stderr).toBe(0);
  const { during, after, ...lists } = JSON.parse(result.stdout);
  expect(after).toEqual({ phone: { book: 1, lamp: 1 }, laptop: { book: 1, lamp: 1 } });
  expect(lists).toEqual({ union: ["book", "lamp", "pen"], orSet: ["book", "lamp"] });
  expect(readdirSync(temporary)).toEqual([]);
  // The demo's own check fails if the sides never differed, or never merged.
  expect([isMerged({ during: after, after }), isMerged({ during, after: during })]).toEqual([
    false,
    false,
  ]);
});

type Fields = Readonly<Record<string, number | null>>;
type Change = Fields | "checkout";
type Side = "large" | "small";

/** An observed-remove map (Shapiro et al. 2011). Of a field's concurrent writes, the last wins. */
class ObservedRemoveMap {
  readonly #writes = new Map<number, readonly [field: string, value: number]>();
  readonly #removed = new Set<number>();
  static #nextTag = 0;

  apply(change: Change): void {
    for (const [tag, [field]] of this.#writes)
      if (change === "checkout" || field in change) this.#removed.add(tag);
    if (change === "checkout") return;
    for (const [field, value] of Object.entries(change))
      if (value !== null) this.#writes.set(ObservedRemoveMap.#nextTag++, [field, value]);
  }

  merge(other: ObservedRemoveMap): void {
    for (const [tag, write] of other.#writes) this.#writes.set(tag, write);
    for (const tag of other.#removed) this.#removed.add(tag);
  }

  get value(): Fields {
    const live = [...this.#writes].filter(([tag]) => !this.#removed.has(tag));
    return Object.fromEntries(live.sort(([a], [b]) => a - b).map(([, write]) => write));
  }
}

/** An application's access to carts through one node. An absent cart reads as empty. */
interface Shop {
  change(key: string, change: Change): Promise<unknown>;
  read(key: string): Promise<unknown>;
}

async function typeScriptShop(address: string): Promise<Shop> {
  const db = await connect(address, { routing: "any", valueEncoding: "json" });
  onTestFinished(() => db.close());
  return {
    change: (key, change) => (change === "checkout" ? db.delete(key) : db.patch(key, change)),
    read: async (key) => (await db.get(key)).value ?? {},
  };
}

async function curlShop(address: string): Promise<Shop> {
  async function curl(key: string, ...args: string[]) {
    const options = [
      "-sS",
      "--noproxy",
      "*",
      "-w",
      "%{http_code}",
      `http://${address}/v1/kv/${key}`,
    ];
    const { stdout } = await promisify(execFile)("curl", [...args, ...options]);
    return { body: stdout.slice(0, -3), status: stdout.slice(-3) };
  }
  return {
    async change(key, change) {
      const args = change === "checkout" ? ["DELETE"] : ["PATCH", "--json", JSON.stringify(change)];
      expect(await curl(key, "-X", ...args)).toEqual({ body: "", status: "204" });
    },
    async read(key) {
      const { body, status } = await curl(key);
      expect(status, body).toMatch(/200|404/);
      return status === "404" ? {} : JSON.parse(body);
    },
  };
}

const initial = { book: 1, pen: 2, tea: 1 };
const histories: Record<string, readonly (readonly [Side, Change])[]> = {
  "no checkout": [
    ["large", { pen: null, mug: 1 }],
    ["small", { book: null, lamp: 1, ink: 1 }],
    ["small", { ink: null, mug: 2, tea: 5 }],
    ["large", { tea: null, lamp: null }],
  ],
  "a checkout on the large side": [
    ["small", { lamp: 1, pen: 3 }],
    ["large", { mug: 1, tea: null }],
    ["large", "checkout"],
    ["large", { ink: 1 }],
  ],
  "a checkout on the small side": [
    ["large", { mug: 1, pen: null }],
    ["small", { lamp: 1, tea: null }],
    ["small", "checkout"],
    ["large", { book: 2 }],
  ],
  "a checkout on each side": [
    ["large", { mug: 1, pen: null }],
    ["small", { lamp: 1, book: null }],
    ["large", "checkout"],
    ["small", "checkout"],
    ["small", { pen: 4, ink: 1, tea: 2 }],
    ["large", { book: 2, ink: 3, cup: 1 }],
    ["small", { tea: null }],
    ["large", { cup: null, pen: null }],
  ],
};

const hasCurl = process.env["CI"] || spawnSync("curl", ["--version"]).status === 0;

test.runIf(hasCurl)(
  "carts in TypeScript and curl match an observed-remove map through a split",
  async () => {
    const dev = startDev(scratch(), "--port", "0", "--nodes", "5");
    const endpoints: string[] = (await dev.nextResult()).endpoints;
    await using admin = await connect(endpoints);
    let keyCount = 0;
    async function findKey(hasSmallOwner: boolean): Promise<string> {
      for (;;) {
        const key = `cart:${keyCount++}`;
        const reply = await admin.admin("locate", {
          bucket: "",
          key: Buffer.from(key).toString("hex"),
        });
        const { owners } = reply as { owners: { id: number }[] };
        if (owners.some(({ id }) => id > 3) === hasSmallOwner) return key;
      }
    }

    const carts = [];
    for (const openShop of [typeScriptShop, curlShop]) {
      const shops = await Promise.all(endpoints.map(openShop));
      for (const [title, history] of Object.entries(histories)) {
        for (const hasSmallOwner of [true, false]) {
          const key = await findKey(hasSmallOwner);
          const models = { large: new ObservedRemoveMap(), small: new ObservedRemoveMap() };
          await admin.patch(key, initial, { w: 3, strict: true });
          models.large.apply(initial);
          // Without an owner, the small side observes only its own writes.
          if (hasSmallOwner) models.small.merge(models.large);
          const name = `${openShop.name}, ${title}, ${hasSmallOwner ? "an" : "no"} owner on the small side`;
          carts.push({ name, key, shops, history, models });
        }
      }
    }

    await dev.type("split 1,2,3 4,5");
    const stepsMax = Math.max(...carts.map(({ history }) => history.length));
    for (let step = 0; step < stepsMax; step++) {
      for (const { name, key, shops, history, models } of carts) {
        if (step >= history.length) continue;
        const [side, change] = history[step]!;
        const shop = shops[side === "large" ? step % 3 : 3 + (step % 2)]!;
        await shop.change(key, change);
        models[side].apply(change);
        expect.soft(await shop.read(key), `${name}, step ${step}`).toEqual(models[side].value);
      }
    }

    await dev.type("heal");
    for (const { name, key, shops, models } of carts) {
      models.large.merge(models.small);
      const values = await Promise.all(shops.map((shop) => shop.read(key)));
      expect.soft(values, name).toEqual(shops.map(() => models.large.value));
    }
  },
);
