/** The entry point of a script thread. */
import { parentPort } from "node:worker_threads";
import { runRequest, type ScriptRequest } from "./script-jobs.ts";

parentPort?.on("message", (request: ScriptRequest) => parentPort?.postMessage(runRequest(request)));
