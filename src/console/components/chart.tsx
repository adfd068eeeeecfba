/** A card with a metric's current value and a chart of its history. */
import { formatDuration, formatNumber } from "../model/format.ts";
import type { Tone } from "../model/health.ts";
import { staleAfterMs } from "../model/polling.ts";

interface ChartProps {
  readonly title: string;
  readonly caption: string;
  readonly unit?: string;
  readonly tone?: Tone;
  readonly points: readonly (readonly [time: number, value: number | undefined])[];
}

const timeSpanMinMs = 30_000;

export function Chart({ title, caption, unit = "", tone = "info", points }: ChartProps) {
  const [end = 0, current] = points.at(-1) ?? [];
  const spanMs = Math.max(timeSpanMinMs, end - (points[0]?.[0] ?? end));
  const peak = Math.max(0, ...points.map(([, value]) => value ?? 0));
  let line = "";
  let area = "";
  let previous: { time: number; x: number; y: number } | undefined;
  for (const [time, value] of points) {
    if (value === undefined) continue;
    const x = 100 - (100 * (end - time)) / spanMs;
    const y = 100 - (100 * value) / (peak || 1);
    // Leave a gap where samples are missing, such as while the tab was hidden.
    const from = previous && time - previous.time <= staleAfterMs ? previous : { x, y };
    line += `M${from.x} ${from.y}L${x} ${y}`;
    area += `M${from.x} ${from.y}L${x} ${y}V100H${from.x}Z`;
    previous = { time, x, y };
  }
  return (
    <section class={`card chart ${peak === 0 ? "neutral" : tone}`} aria-label={title}>
      <header class="row spread">
        <div>
          <h2>{title}</h2>
          <p class="muted">{caption}</p>
        </div>
        <p class="figure">
          {current === undefined ? "–" : formatNumber(current)} <small>{unit}</small>
        </p>
      </header>
      <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label="History">
        <path class="gridlines" d="M0 0H100M0 50H100M0 100H100" />
        <path class="area" d={area} />
        <path class="line" d={line} />
      </svg>
      <footer class="row spread muted">
        <span>Last {formatDuration(spanMs)}</span>
        <span>
          Peak {formatNumber(peak)} {unit}
        </span>
      </footer>
    </section>
  );
}
