/**
 * Options of `test` and `describe` that skip with a named reason: `test(name, needsUnixModes, …)`.
 * The test runner prints each reason with its count.
 */

export function skipIf(skip: boolean, skipReason: string) {
  return skip ? { skip, meta: { skipReason } } : {};
}

/** For a difference of Windows itself. */
export function skipOnWindows(reason: string) {
  return skipIf(process.platform === "win32", `Windows: ${reason}`);
}

/** For a fault of Wine that the campaign cannot work around. The test runs on real Windows. */
export function skipUnderWine(reason: string) {
  return skipIf(process.env["TEST_UNDER_WINE"] === "1", `Wine: ${reason}`);
}

export const needsUnixModes = skipOnWindows("files have no Unix modes");
export const needsProc = skipIf(process.platform !== "linux", "Linux only: needs /proc");
export const needsSymlinks = skipOnWindows("creating a symbolic link needs a privilege");
