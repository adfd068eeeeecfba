/**
 * Identifies the build, so that a process and its worker threads never run different ones after the
 * package is replaced. bin/build.mjs sets it. Undefined in tests that run from the sources.
 */
export const buildId: string | undefined = undefined;

export const packageChangedAdvice =
  "the package everwrite was removed or replaced while this process was running; restart the process";

/** Throws in a worker thread whose code is not the build of the thread that started it. */
export function checkSameBuild(parentBuildId: string | undefined): void {
  if (parentBuildId !== undefined && parentBuildId !== buildId)
    throw new Error(packageChangedAdvice);
}
