import { fileURLToPath } from "node:url";

/** The repository root. Kept apart from sources.ts, which loads the TypeScript compiler. */
export const root = fileURLToPath(new URL("../..", import.meta.url));
