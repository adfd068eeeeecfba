/** Converts a location, such as `~/db` or a `file:` URL, to a path. */
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { join, normalize, sep } from "node:path";
import { fileURLToPath } from "node:url";

interface ParsedLocation {
  readonly path: string;
  /** Set if the path is probably not what the caller meant. It omits the text, which may hold a token. */
  readonly warning?: string;
}

const clusterRemedy = "for a cluster, use connect() or kvctl -e";

/** Relative paths that mean something else to other programs. A scheme is longer than a drive letter. */
const ambiguousForms: readonly (readonly [pattern: RegExp, form: string, remedy: string])[] = [
  [/^(\w+:)?:memory:/i, '":memory:"', "its data stays on disk, so use a temporary directory"],
  [/^(file|sqlite):/i, "a URL without a local absolute path", "pass only the path"],
  [/^[\s"']*[a-z][a-z\d+.:-]+:\/\//i, "a URL", clusterRemedy],
  [/^([^/\\@]*@)?([\w.-]{2,}|\[[\da-f:]+\]):\d{4,5}($|[,/?])/i, "HOST:PORT", clusterRemedy],
  [/^~/, 'a name that starts with "~"', 'for the home directory, start it with "~/"'],
  [/^(\$\{?[a-z_]|%\w+%)/i, "the name of an environment variable", "pass the variable's value"],
];

export function parseLocation(text: string): ParsedLocation {
  const expanded = expand(text);
  if (expanded === undefined) {
    const match = ambiguousForms.find(([pattern]) => pattern.test(text));
    return match === undefined ? { path: text } : asRelativePath(text, match[1], match[2]);
  }
  // Releases up to 0.4.0 took these forms literally, and their databases must keep opening.
  if (!existsSync(normalize(text))) return { path: expanded };
  const form = `a name that starts with "${text.startsWith("~") ? "~" : "file:"}"`;
  return asRelativePath(text, form, "that path exists, so move it to the intended place");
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

function asRelativePath(text: string, form: string, remedy: string): ParsedLocation {
  const problem = `the location is ${form}, but is used as a path in the working directory`;
  return { path: `./${text}`, warning: `${problem}; ${remedy}; to keep it, start it with "./"` };
}
