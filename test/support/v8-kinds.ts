/**
 * Inspects V8 element kinds and hidden classes. V8 specializes optimized code for both, so a change
 * in either can cause deoptimization.
 */
import { setFlagsFromString } from "node:v8";

export const hasSmiElements = native("HasSmiElements", 1);
/** True if two objects share a hidden class. */
export const haveSameHiddenClass = native("HaveSameMap", 2);

function native(name: string, count: number): (...args: readonly unknown[]) => boolean {
  setFlagsFromString("--allow-natives-syntax");
  const names = ["a", "b"].slice(0, count).join();
  return new Function(names, `return %${name}(${names})`) as () => boolean;
}
