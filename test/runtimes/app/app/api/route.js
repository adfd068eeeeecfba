/** The Next.js route `GET /api?megabytes=N`. */
import { runChecks } from "../../bundled-checks.mjs";

export async function GET(request) {
  const megabytes = Number(new URL(request.url).searchParams.get("megabytes"));
  return Response.json(await runChecks(megabytes));
}
