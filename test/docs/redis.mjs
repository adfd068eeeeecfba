/** Builds the table of Redis commands in docs/redis.md from the server's own table. */
import { readFileSync } from "node:fs";
import { commandGroups } from "../../src/server/redis/commands/table.ts";
import { unsupportedCommands } from "../../src/server/redis/commands/unsupported.ts";
import { code, table } from "./markdown.mjs";

const marker = "<!-- npm run docs writes the rest of this page. -->\n";

const list = (names) =>
  names
    .sort()
    .map((name) => code(name.replace("|", " ").toUpperCase()))
    .join(", ");

export async function redisPage() {
  const supported = Object.entries(commandGroups).map(([group, commands]) => {
    const names = Object.keys(commands);
    const writes = (name) => commands[name].access === "write";
    const reads = names.filter((name) => !writes(name));
    return [group, list(reads), list(names.filter(writes)) || "None"];
  });
  const refused = [...new Set(unsupportedCommands.values())].map((reason) => [
    reason[0].toUpperCase() + reason.slice(1),
    list([...unsupportedCommands].flatMap(([name, why]) => (why === reason ? [name] : []))),
  ]);
  const [prose] = readFileSync(new URL("../../docs/redis.md", import.meta.url), "utf8").split(
    marker,
  );
  const blocks = [
    table(
      [
        "Group of supported commands",
        "Redis commands that any role may run",
        "Redis commands that need the `write` role",
      ],
      supported,
    ),
    "These commands are refused as `unsupported`:",
    table(["Why Everwrite refuses the command", "Redis commands that Everwrite refuses"], refused),
  ];
  return `${prose}${marker}\n${blocks.join("\n\n")}\n`;
}
