import { open } from "everwrite";
import { teamChat } from "./chat.ts";

const [location = "./data", name = "", ...args] = process.argv.slice(2);
await using db = await open(location);
const commands: Record<string, (...args: string[]) => Promise<unknown>> = teamChat(db);
if (!Object.hasOwn(commands, name))
  throw new Error(`usage: app.ts LOCATION ${Object.keys(commands).join("|")} [ARGUMENT…]`);
const command = commands[name]!;
if (args.length !== command.length) throw new Error(`${name} takes ${command.length} arguments`);
console.log((await command(...args)) ?? "done");
