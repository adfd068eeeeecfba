/** What the measurements of `bench sizing` share. */

export interface Measurement {
  /** An empty directory, which is removed afterwards. */
  readonly directory: string;
  /** The number after the measurement's name. */
  readonly size: number | undefined;
  print(line: string): void;
}

export function below(limit: number): number {
  return Math.floor(Math.random() * limit);
}

/** Returns the CPU time of all threads per call. */
export async function cpuMicros(calls: number, call: () => unknown): Promise<number> {
  const before = process.cpuUsage();
  for (let i = 0; i < calls; i++) await call();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / calls;
}

export function toMiB(bytes: number): number {
  return Math.round(bytes / 2 ** 20);
}
