// A line chart with a value axis and a time axis.

import { count, html } from "./ui.js";
import { clock, zone } from "./parts.js";

const [WIDTH, HEIGHT] = [600, 100];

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

/** `points` are pairs of a time and a value. The last point is the current value, which `value` shows as text. */
export function Chart({ points, label, value }) {
  const caption = html`<figcaption><span>${label}</span> <b>${value}</b></figcaption>`;
  if (!points || points.length < 2) {
    return html`<figure class="chart">${caption}<p class="chart-empty quiet">The chart appears within 30 seconds.</p></figure>`;
  }
  const [begin, end] = [points[0][0], points.at(-1)[0]];
  const top = axisTop(Math.max(...points.map(([, value]) => value)));
  const x = (at) => ((at - begin) / (end - begin || 1)) * WIDTH;
  const y = (value) => HEIGHT * (1 - value / top);
  const line = points.map(([at, value]) => `${x(at).toFixed(1)},${y(value).toFixed(1)}`).join(" ");
  const values = [top, top / 2, 0];
  return html`
    <figure class="chart">
      ${caption}
      <div class="plot">
        <p class="value-axis quiet">${values.map((tick) => html`<span>${short(tick)}</span>`)}</p>
        <svg viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none" aria-hidden="true">
          ${values.map((tick) => html`<line x1="0" x2=${WIDTH} y1=${y(tick)} y2=${y(tick)} vector-effect="non-scaling-stroke" />`)}
          <polygon points="0,${HEIGHT} ${line} ${WIDTH},${HEIGHT}" />
          <polyline points=${line} vector-effect="non-scaling-stroke" />
        </svg>
        <p class="time-axis quiet" title=${`Time zone: ${zone()}`}>${[begin, (begin + end) / 2, end].map((at) => html`<span>${clock(new Date(at))}</span>`)}</p>
      </div>
    </figure>`;
}
