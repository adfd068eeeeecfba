/** Selects test sizes: small for `npm test`, full for `npm run test:long`, which sets TEST_LONG=1. */
export const isLongRun = process.env["TEST_LONG"] === "1";

/** Returns the value for the current run, such as a number of seeds or the stride of a sweep. */
export function sized<T>({ short, long }: { readonly short: T; readonly long: T }): T {
  return isLongRun ? long : short;
}
