/** A card with a metric's current value and a chart of its history. */
import { formatNumber, formatTime } from "../model/format.ts";
import type { Tone } from "../model/health.ts";

interface ChartProps {
  readonly title: string;
  readonly caption: string;
  /** Follows the current value. */
  readonly unit?: string;
  /** The label of the vertical axis. */
  readonly axis: string;
  /** The smallest top of the vertical axis. Default: 2, so that a count has whole ticks. */
  readonly topMin?: number;
  readonly tone?: Tone;
  readonly points: readonly (readonly [time: number, value: number | undefined])[];
}

const timeSpanMinMs = 30_000;

export function Chart(props: ChartProps) {
  const { title, caption, unit = "", axis, topMin = 2, tone = "info", points } = props;
  const [end = Date.now(), current] = points.at(-1) ?? [];
  const spanMs = Math.max(timeSpanMinMs, end - (points[0]?.[0] ?? end));
  const peak = Math.max(0, ...points.map(([, value]) => value ?? 0));
  const top = roundUp(Math.max(topMin, peak));
  let line = "";
  let area = "";
  let previous: { x: number; y: number } | undefined;
  for (const [time, value] of points) {
    const x = 100 - (100 * (end - time)) / spanMs;
    const point = value === undefined ? undefined : { x, y: 100 - (100 * value) / top };
    const from = previous ?? point;
    previous = point;
    if (!point || !from) continue;
    line += `M${from.x} ${from.y}L${x} ${point.y}`;
    area += `M${from.x} ${from.y}L${x} ${point.y}V100H${from.x}Z`;
  }
  const summary = `Peak of ${formatNumber(peak)} ${axis} since ${formatTime(end - spanMs)}`;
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
      <div class="plot" role="img" aria-label={summary}>
        <span class="axis-title">{axis}</span>
        <div class="y-axis">
          {[top, top / 2, 0].map((value) => (
            <span key={value}>{formatNumber(value)}</span>
          ))}
        </div>
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          <path class="gridlines" d="M0 0H100M0 50H100M0 100H100" />
          <path class="area" d={area} />
          <path class="line" d={line} />
        </svg>
        <div class="x-axis">
          {[1, 0.5, 0].map((share) => (
            <span key={share}>{formatTime(end - share * spanMs)}</span>
          ))}
        </div>
      </div>
    </section>
  );
}

/** Returns the next round number whose half is round too. */
function roundUp(value: number): number {
  const magnitude = 10 ** Math.floor(Math.log10(value));
  return magnitude * ([1, 2, 4, 6, 8].find((digit) => digit * magnitude >= value) ?? 10);
}
