// biome-ignore lint/style/noDefaultExport: Vitest requires it.
export default {
  test: {
    include: ["keyv-suite.mjs"],
    testTimeout: 60_000,
    hookTimeout: 60_000,
    // Node loads the linked package, as it would load an installed one.
    server: { deps: { external: [/\/dist\//] } },
  },
};
