/** The entry point of `vite build --ssr`. */
import { createServer } from "node:http";
import { handle } from "./handler.mjs";

const { PORT, HOST } = process.env;
createServer(handle).listen(Number(PORT), HOST, () => console.log("Listening"));
