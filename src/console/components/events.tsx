/** The list of recent cluster events. */

import { formatTime } from "../model/format.ts";
import { groupEvents, type History } from "../model/history.ts";
import { StoredText } from "./stored-text.tsx";

const tones = { info: "neutral", warn: "warning", error: "danger" };
const shownEventsMax = 100;

export function Events({ events }: { events: History["events"] }) {
  const groups = groupEvents(events ?? []).slice(0, shownEventsMax);
  return (
    <section class="card grow" aria-label="Recent events">
      <h2>Recent events</h2>
      {events === undefined && <p class="muted">Events need a token with access to all keys.</p>}
      {events?.length === 0 && <p class="muted">No events were reported.</p>}
      {groups.length > 0 && (
        <ol class="events">
          {groups.map(({ time, level, event, message, nodes }) => (
            <li key={`${time} ${message}`} title={`${event}, logged by node ${nodes.join(", ")}`}>
              <time class={`muted dot ${tones[level]}`}>{formatTime(time)}</time>
              <p>
                <StoredText text={message} />
              </p>
            </li>
          ))}
        </ol>
      )}
    </section>
  );
}
