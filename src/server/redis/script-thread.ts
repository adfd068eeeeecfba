/** The entry point of a script thread. */
import { parentPort, workerData } from "node:worker_threads";
import { checkSameBuild } from "../../../native-free-engine/base/build-id.ts";
import { runRequest, type ScriptRequest } from "./script-jobs.ts";

checkSameBuild(workerData);
parentPort?.on("message", (request: ScriptRequest) => parentPort?.postMessage(runRequest(request)));
