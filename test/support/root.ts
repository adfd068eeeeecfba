import { fileURLToPath } from "node:url";

/**
 * Path of the repository root. It has its own module because importing sources.ts loads the
 * TypeScript compiler.
 */
export const root = fileURLToPath(new URL("../..", import.meta.url));
