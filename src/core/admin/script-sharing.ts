/** The `share-scripts` command, with which a Redis listener reaches the other nodes' script caches. */
import { failed } from "../base/failure.ts";
import type { CommandDeps } from "./command-entry.ts";
import type { AdminRequest } from "./handler.ts";
import { membersSince } from "./storage.ts";
import { parseQuestion, type ScriptsAnswer } from "./survey-schema.ts";

export function shareScripts(deps: CommandDeps, request: AdminRequest<ScriptsAnswer>): void {
  const { args, deadlineMs, answer } = request;
  const question = parseQuestion("scripts", args);
  const peers = membersSince("sharedScripts", deps.ring().state, deps.self)
    .map(({ id }) => id)
    .filter((id) => id !== deps.self && deps.liveness.isLive(id));
  const merge = (answers: ReadonlyMap<unknown, ScriptsAnswer>): void =>
    answer({ sources: [...new Set([...answers.values()].flatMap(({ sources }) => sources))] });
  if (question === undefined) answer(failed("INVALID_ARGUMENT", "invalid list of scripts"));
  else if (peers.length === 0) answer({ sources: [] });
  else deps.runSurvey(question, deadlineMs, answer, merge, peers);
}
