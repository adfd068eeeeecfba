/** The Nitro route `GET /storage`, which uses the driver that nitro.config.mjs mounts. */
import { checkStore } from "../../store-checks.mjs";

export default defineEventHandler(async () => {
  const storage = useStorage("db");
  await checkStore("./data", {
    setMany: (pairs) => Promise.all(pairs.map(([key, value]) => storage.setItem(key, value))),
    get: (key) => storage.getItem(key),
  });
  return { threads: process.report.getReport().workers.length > 0 };
});
