/**
 * Formats a stored value of `valueEncoding: "structured"` for kvctl and the console, as in
 * `{"at":Date("2030-01-01T00:00:00.000Z"),"stock":Map("tea" => 2n)}`. It reads the stored form
 * (docs/formats/values.md), and creates none of the objects.
 */

const marker = "$devalue";
const constants = new Map<unknown, string>([
  [-1, "undefined"],
  [-2, "empty"],
  [-3, "NaN"],
  [-4, "Infinity"],
  [-5, "-Infinity"],
  [-6, "-0"],
]);
const sparseArray = -7;
/** A shared entry is printed for each reference, so the text can grow exponentially. */
const textLengthMax = 8 << 20;

/** Returns undefined for any other value, and for a structured value that is plain JSON. */
export function formatStructured(text: string): string | undefined {
  if (!text.includes(`"${marker}"`)) return undefined;
  try {
    const formatter = new Formatter();
    const formatted = formatter.json(JSON.parse(text));
    return formatter.hasTaggedArray ? formatted : undefined;
  } catch {
    // The value is malformed, too deep or too long, so the caller shows its stored form.
    return undefined;
  }
}

class Formatter {
  hasTaggedArray = false;
  /** The length of the entries printed so far, without the entries that they contain. */
  #length = 0;
  #entries: readonly unknown[] = [];
  readonly #ancestors = new Set<unknown>();

  json(value: unknown): string {
    if (!Array.isArray(value)) return formatObject(value, (member) => this.json(member));
    if (value.length !== 2 || value[0] !== marker)
      return `[${value.map((member) => this.json(member)).join(",")}]`;
    this.hasTaggedArray = true;
    const isConstant = !Array.isArray(value[1]);
    this.#entries = isConstant ? [] : value[1];
    return this.#reference(isConstant ? value[1] : 0);
  }

  #reference(index: unknown): string {
    const constant = constants.get(index);
    if (constant !== undefined) return constant;
    const entry = typeof index === "number" ? this.#entries[index] : undefined;
    if (entry === undefined) throw new Error("an entry is missing");
    if (this.#ancestors.has(index)) return "circular";
    this.#length += JSON.stringify(entry).length;
    if (this.#length > textLengthMax) throw new Error("the text is too long");
    this.#ancestors.add(index);
    const text = Array.isArray(entry)
      ? this.#arrayEntry(entry)
      : formatObject(entry, (member) => this.#reference(member));
    this.#ancestors.delete(index);
    return text;
  }

  #arrayEntry(entry: readonly unknown[]): string {
    const [type, ...rest] = entry;
    const reference = (index: unknown) => this.#reference(index);
    const named = (name: unknown, index: unknown) => `${JSON.stringify(name)}:${reference(index)}`;
    if (type === sparseArray) return `Array(${rest[0]}){${pairsOf(rest.slice(1), named)}}`;
    if (typeof type !== "string") return `[${entry.map(reference).join(",")}]`;
    if (type === "null") return `{${pairsOf(rest, named)}}`;
    if (type === "BigInt") return `${rest[0]}n`;
    if (type === "Map")
      return `Map(${pairsOf(rest, (key, value) => `${reference(key)} => ${reference(value)}`)})`;
    const parts = rest.map((part) =>
      typeof part === "string" ? JSON.stringify(part) : reference(part),
    );
    const content = parts.join(",");
    if (type === "ArrayBuffer") return `ArrayBuffer(base64 ${content})`;
    // Bytes are stored as a Buffer of a Uint8Array of an ArrayBuffer. Name only the outer type.
    const bytes = type === "Set" ? null : /^\w+\((base64 "[^"]*")\)$/.exec(content);
    return `${type}(${bytes?.[1] ?? content})`;
  }
}

/** Also formats a primitive. */
function formatObject(value: unknown, formatMember: (member: unknown) => string): string {
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const members = Object.entries(value).map(
    ([name, member]) => `${JSON.stringify(name)}:${formatMember(member)}`,
  );
  return `{${members.join(",")}}`;
}

function pairsOf(items: readonly unknown[], format: (a: unknown, b: unknown) => string): string {
  const pairs: string[] = [];
  for (let i = 0; i < items.length; i += 2) pairs.push(format(items[i], items[i + 1]));
  return pairs.join(",");
}
