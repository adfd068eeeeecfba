/** Mounts the unstorage driver. The routes that call `open` need no configuration. */
export default {
  compatibilityDate: "2026-01-01",
  storage: {
    db: { driver: "everwrite/unstorage", location: "./data", node: { memtableBytes: 65_536 } },
  },
};
