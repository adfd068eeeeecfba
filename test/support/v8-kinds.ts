/** Inspects V8 element kinds and hidden classes, on which optimized code is specialized. */
import { setFlagsFromString } from "node:v8";

export const isListOfNumbers = native("HasSmiElements", 1);
/** True if two objects share a hidden class. */
export const areBuiltAlike = native("HaveSameMap", 2);

function native(name: string, count: number): (...given: readonly unknown[]) => boolean {
  setFlagsFromString("--allow-natives-syntax");
  const names = ["a", "b"].slice(0, count).join();
  return new Function(names, `return %${name}(${names})`) as () => boolean;
}
