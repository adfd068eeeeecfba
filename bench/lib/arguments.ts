/** Argument parsing shared by the benchmark commands. */
import { type ParseArgsConfig, parseArgs } from "node:util";

export class UsageError extends Error {
  override readonly name = "UsageError";
}

/** Throws `UsageError` for invalid arguments. */
export function parseBenchArguments<O extends NonNullable<ParseArgsConfig["options"]>>(
  argv: readonly string[],
  options: O,
): ReturnType<typeof parseArgs<{ args: string[]; allowPositionals: true; options: O }>> {
  try {
    return parseArgs({ args: [...argv], allowPositionals: true, options });
  } catch (error) {
    throw new UsageError(error instanceof Error ? error.message : String(error));
  }
}

interface Bounds {
  readonly min: number;
  readonly max: number;
}

export function parseIntegerFlag(name: string, text: string, bounds: Bounds): number {
  const [only, second] = parseIntegerList(name, text, bounds);
  if (only !== undefined && second === undefined) return only;
  throw new UsageError(`--${name} takes one number, got ${text}`);
}

/** Parses comma-separated integers. Accepts forms such as 1e6 and 10_000. */
export function parseIntegerList(name: string, text: string, { min, max }: Bounds): number[] {
  return text.split(",").map((part) => {
    const number = Number(part.replaceAll("_", "") || Number.NaN);
    if (Number.isInteger(number) && number >= min && number <= max) return number;
    throw new UsageError(`--${name} takes integers from ${min} to ${max}, got ${part}`);
  });
}
