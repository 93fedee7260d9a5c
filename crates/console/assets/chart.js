// Line charts with a value axis and a time axis, and the control for their time range.

import { count, html } from "./ui.js";
import { redraw, state } from "./state.js";
import { bytes, clock, zone } from "./parts.js";

const [WIDTH, HEIGHT] = [600, 100];
const RANGES = [[5, "5 min"], [15, "15 min"], [60, "1 h"]];

/** The top of the value axis: a round number that is at least `highest`, and whose half is a whole number. */
function axisTop(highest) {
  const power = 10 ** Math.floor(Math.log10(Math.max(1, highest)));
  return [1, 2, 4, 6, 8, 10].map((factor) => factor * power).find((top) => top >= Math.max(2, highest));
}

/** 500, 20k, 3M */
function short(value) {
  const [unit, suffix] = [[1e9, "G"], [1e6, "M"], [1e3, "k"]].find(([unit]) => value >= unit) ?? [1, ""];
  return count(value / unit) + suffix;
}

/** Splits the points into the runs that have values. */
function runs(points) {
  const found = [[]];
  for (const point of points) {
    if (point[1] === null) found.push([]);
    else found.at(-1).push(point);
  }
  return found.filter((run) => run.length > 0);
}

/** Selects the time range of all charts. */
export function Ranges() {
  const choose = (minutes) => {
    state.rangeMinutes = minutes;
    redraw();
  };
  return html`
    <div class="ranges" role="group" aria-label="Time range">
      ${RANGES.map(([minutes, title]) => html`<button aria-pressed=${String(minutes === state.rangeMinutes)} onClick=${() => choose(minutes)}>${title}</button>`)}
    </div>`;
}

/**
 * `points` are pairs of a time and a value, where null leaves a gap. The last point is the current value, which `value`
 * shows as text.
 */
export function Chart({ points, label, value, children }) {
  const caption = html`<figcaption><span>${label}</span> <b>${value}</b></figcaption>`;
  if (!points?.length) {
    return html`<figure class="chart">${caption}<p class="chart-empty quiet">The chart appears within 30 seconds.</p></figure>`;
  }
  const end = points.at(-1)[0];
  const begin = end - state.rangeMinutes * 60_000;
  const shown = points.filter(([at]) => at >= begin);
  const top = axisTop(Math.max(...shown.map(([, value]) => value ?? 0)));
  const x = (at) => (((at - begin) / (end - begin)) * WIDTH).toFixed(1);
  const y = (value) => (HEIGHT * (1 - value / top)).toFixed(1);
  // The first point is repeated, so that a run of one point is drawn as a dot.
  const line = (run) => [run[0], ...run].map(([at, value]) => `${x(at)},${y(value)}`).join(" ");
  const values = [top, top / 2, 0];
  return html`
    <figure class="chart">
      ${caption}
      <div class="plot">
        <p class="value-axis quiet">${values.map((tick) => html`<span>${short(tick)}</span>`)}</p>
        <svg viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none" aria-hidden="true">
          ${values.map((tick) => html`<line x1="0" x2=${WIDTH} y1=${y(tick)} y2=${y(tick)} vector-effect="non-scaling-stroke" />`)}
          ${runs(shown).map((run) => html`
            <polygon points="${x(run[0][0])},${HEIGHT} ${line(run)} ${x(run.at(-1)[0])},${HEIGHT}" />
            <polyline points=${line(run)} vector-effect="non-scaling-stroke" />`)}
        </svg>
        <p class="time-axis quiet" title=${`Time zone: ${zone()}`}>${[begin, (begin + end) / 2, end].map((at) => html`<span>${clock(new Date(at))}</span>`)}</p>
      </div>
      ${children}
    </figure>`;
}

const byteRate = (value) => `${bytes(value)}/s`;
const latency = (ms) => (ms === null ? "–" : `${ms < 10 ? ms.toFixed(1) : count(Math.round(ms))} ms`);
const TRAFFIC = [
  ["produced_bytes_per_s", "Produced bytes per second", byteRate],
  ["fetched_bytes_per_s", "Fetched bytes per second", byteRate],
  ["commit_latency_ms", "Mean commit latency in ms", latency],
];

/** The throughput and latency of one node or of the cluster. `traffic` is null if the user may not see it. */
export function Traffic({ traffic }) {
  if (!traffic) return html`<p class="quiet">The traffic charts require the Describe permission on the cluster.</p>`;
  const { missing } = traffic;
  const hasPoints = traffic.produced_bytes_per_s.length > 0;
  const nodes = `${missing.length > 1 ? "Nodes" : "Node"} ${missing.join(", ")}`;
  return html`
    <section class="card traffic">
      <div class="title"><h2>Traffic</h2>${hasPoints && html`<${Ranges} />`}</div>
      ${missing.length > 0 && html`<p class="warning">${nodes} did not report any traffic figures${hasPoints ? ", so the charts include only the other nodes" : ""}.</p>`}
      ${hasPoints && html`
        <div class="charts">
          ${TRAFFIC.map(([field, label, text]) => html`<${Chart} points=${traffic[field]} label=${label} value=${text(traffic[field].at(-1)[1])} />`)}
        </div>`}
    </section>`;
}
