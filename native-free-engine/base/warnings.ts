/** Process warnings, which are only for conditions that lose no data. docs/warnings.md lists the codes. */

const rememberedMax = 1_024;
const emitted = new Set<string>();

/** Warns once per process about each `subject`. A message must not quote a key, value or token. */
export function warnOnce(code: `EVERWRITE_${string}`, message: string, subject = message): void {
  const id = `${code} ${subject}`;
  if (emitted.has(id)) return;
  if (emitted.size >= rememberedMax) emitted.clear();
  emitted.add(id);
  process.emitWarning(message, { code });
}
