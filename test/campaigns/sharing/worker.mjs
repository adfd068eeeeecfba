/**
 * Increments its own counter and transfers between accounts in a shared directory, until its input
 * ends. Prints one line for each call. Arguments: DIRECTORY NAME close|idle|exit
 */
import { writeSync } from "node:fs";
import { open } from "../../../dist/src/index.js";

const [directory, name, ending] = process.argv.slice(2);
let isStopping = false;
process.stdin.resume().on("end", () => {
  isStopping = true;
});
const db = await open(directory);
const account = () => `account/${Math.floor(Math.random() * 10)}`;
const counter = `count/${name}`;
while (!isStopping) {
  const call =
    Math.random() < 0.5
      ? db.increment(counter)
      : db.atomic([
          { type: "increment", key: account(), by: -7 },
          { type: "increment", key: account(), by: 7 },
          { type: "increment", key: counter },
        ]);
  const outcome = await call.then(
    () => "ok",
    (error) => `${error.applied} ${error.code} ${error.message}`,
  );
  writeSync(1, `${outcome}\n`);
}
if (ending === "close") await db.close();
if (ending === "exit") process.exit();
