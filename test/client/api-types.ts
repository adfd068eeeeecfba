/** Type tests of the client API. types.system.test.ts compiles this file without running it. */
import { expectTypeOf } from "vitest";
import {
  type Bucket,
  type Client,
  connect,
  DELETE,
  type Found,
  resolvers,
} from "../../src/index.ts";

interface Cart {
  items: string[];
}

const bytes = await connect("localhost");
expectTypeOf(bytes).toEqualTypeOf<Client>();
expectTypeOf<Awaited<ReturnType<typeof connect>>>().toEqualTypeOf<Client>();
expectTypeOf<Awaited<ReturnType<Client["get"]>>>().toEqualTypeOf<Found>();
await bytes.get("k", { resolve: (values) => values[0] ?? "" });
await bytes.bucket("b").update("k", (values) => `${values.length}`);
// @ts-expect-error An object needs an encoding.
await bytes.set("k", {});
await bytes.set("k", {}, { valueEncoding: "json" });
expectTypeOf(await bytes.get<Cart>("k", { valueEncoding: "json" })).toEqualTypeOf<Found<Cart>>();
expectTypeOf(await bytes.get("k", { valueEncoding: "json" })).toEqualTypeOf<Found<unknown>>();
expectTypeOf(await bytes.get("k", { valueEncoding: "buffer" })).toEqualTypeOf<Found<Buffer>>();
await bytes.update("k", ([text]) => text?.toUpperCase(), { valueEncoding: "utf8" });

const text = await connect({ host: "localhost" }, { valueEncoding: "utf8" });
expectTypeOf(await text.bucket("b").session().get("k")).toEqualTypeOf<Found<string>>();

const json = await connect("localhost", { valueEncoding: "json" });
expectTypeOf(await json.bucket<Cart>("b").get("k")).toEqualTypeOf<Found<Cart>>();

expectTypeOf(await json.get<Cart>("k")).toEqualTypeOf<Found<Cart>>();
expectTypeOf(await json.get("k")).toEqualTypeOf<Found<unknown>>();
expectTypeOf(await json.modify<Cart>("k", (cart) => cart ?? DELETE)).toEqualTypeOf<
  Cart | undefined
>();
await text.modify("k", async (value) => (value === "" ? DELETE : `${value}!`));
await text.set("k", "v", { ifVersion: (await text.get("k")).version });
// @ts-expect-error The function must return a value or DELETE.
await text.modify("k", () => {});

const valueEncoding = { encode: (n: number) => `${n}`, decode: (b: Uint8Array) => b.length };
expectTypeOf(await bytes.bucket("b", { valueEncoding }).get("k")).toEqualTypeOf<Found<number>>();

const carts: Bucket<Cart> = bytes.bucket<Cart>("carts", { valueEncoding: "json" });
await carts.update("k", async ([cart]) => cart && { items: cart.items }, { resolve: "lww" });
await carts.get("k", { resolve: resolvers.lww });
await carts.get("k", { resolve: (all) => ({ items: all.flatMap((cart) => cart.items) }) });
await carts.setMany([["a", { items: [] }], { key: "b", value: { items: [] }, ttlMs: 1 }]);
// @ts-expect-error The value is not a Cart.
await carts.set("k", "text");
// @ts-expect-error The utf8 encoding cannot produce a Cart.
bytes.bucket<Cart>("carts", { valueEncoding: "utf8" });
for await (const entry of carts.scan({ keyEncoding: "utf8" }))
  expectTypeOf(entry).toEqualTypeOf<[string, Found<Cart>]>();
for await (const entry of carts.scan({ values: false }))
  expectTypeOf(entry).toEqualTypeOf<[Uint8Array, undefined]>();
for await (const key of carts.keys({ keyEncoding: "utf8" })) expectTypeOf(key).toBeString();
