/** Answers `GET /api?megabytes=N` in both Vite servers. */
import { runChecks } from "../bundled-checks.mjs";

export async function handle(request, response) {
  const megabytes = Number(new URL(request.url, "http://localhost").searchParams.get("megabytes"));
  response.end(JSON.stringify(await runChecks(megabytes)));
}
