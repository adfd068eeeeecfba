/** Converts a location, such as `~/db` or a `file:` URL, to a path. */
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { join, normalize, sep } from "node:path";
import { fileURLToPath } from "node:url";

/** `problem` omits the location's text, which may hold a token. */
type ParsedLocation = { readonly path: string } | { readonly problem: string };

const clusterRemedy = "for a cluster, use connect() or kvctl -e";

/** Relative paths that mean something else to other programs. A scheme is longer than a drive letter. */
const ambiguousForms: readonly (readonly [pattern: RegExp, form: string, remedy: string])[] = [
  [/^\s*((\w+:)?:memory|memory:)/i, '":memory:"', 'use open(":memory:") or a temporary directory'],
  [/^(file|sqlite):/i, "a URL without a local absolute path", "pass only the path"],
  [/^[\s"']*[a-z][a-z\d+.:-]+:\/\//i, "a URL", clusterRemedy],
  [/^([^/\\@]*@)?([\w.-]{2,}|\[[\da-f:]+\]):\d{4,5}($|[,/?])/i, "HOST:PORT", clusterRemedy],
  [/^~/, 'a name that starts with "~"', 'for the home directory, start it with "~/"'],
  [/^(\$\{?[a-z_]|%\w+%)/i, "the name of an environment variable", "pass the variable's value"],
  [
    /^undefined($|[/\\])/,
    'a path that starts with "undefined"',
    "set the variable that it comes from",
  ],
];

/** Returns the path, or the reason to refuse a location that would put data in an unintended place. */
export function parseLocation(text: string): ParsedLocation {
  const expanded = expand(text);
  if (expanded === undefined) {
    const match = ambiguousForms.find(([pattern]) => pattern.test(text));
    return match === undefined ? { path: text } : ambiguous(match[1], match[2]);
  }
  // Releases up to 0.4.0 took these forms literally. Expanding the text would hide their database.
  if (!existsSync(normalize(text))) return { path: expanded };
  const form = `a name that starts with "${text.startsWith("~") ? "~" : "file:"}"`;
  return ambiguous(`${form} and also exists in the working directory`, "pass an absolute path");
}

function expand(text: string): string | undefined {
  if (["~", "~/", `~${sep}`].includes(text.slice(0, 2))) return join(homedir(), text.slice(1));
  // The URL parser would read `file:db` as /db.
  if (!/^file:\//i.test(text)) return undefined;
  try {
    return fileURLToPath(text);
  } catch {
    return undefined;
  }
}

function ambiguous(form: string, remedy: string): ParsedLocation {
  const literal = 'for a relative path of that name, start it with "./"';
  return { problem: `the location is ${form}; ${remedy}; ${literal}` };
}
