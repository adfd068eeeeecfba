/** Collects a node's Redis interface: its commands, their access, and the fields of HELLO and INFO. */
import { RespClient } from "../server/redis/resp-client.mjs";
import { collector } from "./cli-surface.mjs";

export const collectRedis = collector("redis", async (scenario) => {
  const flags = "--data n1 --listen 127.0.0.1:0 --n 1 --redis 127.0.0.1:0";
  const { announcement } = await scenario.serve(flags, { EVERWRITE_PARTITIONS: "4" });
  scenario.recordFields("serve", announcement);
  const redis = await RespClient.connect(announcement.redisUrl);
  try {
    const names = await redis.call("COMMAND", "LIST");
    for (const [name, , commandFlags] of await redis.call("COMMAND", "INFO", ...names)) {
      scenario.record("commands", name);
      // A token with the read role must keep its commands.
      if (commandFlags.some(({ text }) => text === "readonly")) scenario.record("readonly", name);
    }
    for (const [, field] of (await redis.call("INFO")).matchAll(/^(\w+):/gm))
      scenario.record("INFO", field);
    for (const [index, field] of (await redis.call("HELLO", 3)).items.entries())
      if (index % 2 === 0) scenario.record("HELLO", field);
  } finally {
    await redis.close();
  }
});
