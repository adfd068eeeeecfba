/** The Nitro route `GET /api?megabytes=N`. */
import { runChecks } from "../../bundled-checks.mjs";

export default defineEventHandler((event) => runChecks(Number(getQuery(event).megabytes)));
