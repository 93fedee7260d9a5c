// What several pages show: figures, states, charts, tables.

import { count, html } from "./ui.js";
import { now, state } from "./state.js";

/** 350 ms, 12 s, 4 min, 3 h, 5 days */
export function span(ms) {
  if (ms === null || ms === undefined) return "unknown";
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const units = [["s", 1e3, 120], ["min", 6e4, 120], ["h", 36e5, 48], ["days", 864e5, Infinity]];
  const [unit, length] = units.find(([, length, most]) => ms < length * most);
  return `${count(Math.round(ms / length))} ${unit}`;
}

/** 12 KB, 3.4 GB */
export function bytes(number) {
  if (number === null || number === undefined) return "unknown";
  const units = ["B", "KB", "MB", "GB", "TB", "PB"];
  let place = 0;
  while (number >= 1000 && place < units.length - 1) {
    number /= 1000;
    place += 1;
  }
  return `${number < 10 && place > 0 ? number.toFixed(1) : Math.round(number)} ${units[place]}`;
}

/** Shows a missing value as "unknown", never as 0. */
export const known = (figure) => (figure === null || figure === undefined ? html`<span class="quiet">unknown</span>` : count(figure));

export function rate(perSecond) {
  if (perSecond === null || perSecond === undefined) return html`<span class="quiet">…</span>`;
  return `${count(perSecond < 10 ? Math.round(perSecond * 10) / 10 : Math.round(perSecond))}/s`;
}

/** A format is made at its first use, because that would delay the first page, which needs none. */
function timeFormat(options) {
  let made;
  return { format: (time) => (made ??= new Intl.DateTimeFormat([], options)).format(time) };
}
const clock = timeFormat({ hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });
const day = timeFormat({ year: "numeric", month: "short", day: "numeric" });
/** 12:03:04, with the day unless that is today. */
export function time(ms, withMillis = false) {
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return `${ms} ms`;
  const text = clock.format(date) + (withMillis ? `.${String(((ms % 1000) + 1000) % 1000).padStart(3, "0")}` : "");
  return day.format(date) === day.format(new Date(now())) ? text : `${day.format(date)}, ${text}`;
}

/** Replaces invisible and bidirectional control characters with visible symbols. */
export function marks(text) {
  return String(text).replace(/[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g, (sign) => {
    const code = sign.codePointAt(0);
    if (code < 0x20) return String.fromCodePoint(0x2400 + code);
    return `⟨${code.toString(16).toUpperCase().padStart(4, "0")}⟩`;
  });
}

/** Displays a name. Old Kafka clients can use a group whose name is empty. */
export const name = (text) => (text === "" ? html`<i>no name</i>` : marks(text));
export const topicLink = (topic) => `/topics/${encodeURIComponent(topic)}`;
export const groupLink = (group) => `/group?name=${encodeURIComponent(group)}`;

const PACES = {
  keeps_up: ["●", "good", "keeping up"],
  catches_up: ["▼", "warning", "catching up"],
  falls_behind: ["▲", "bad", "falling behind"],
  stands_still: ["■", "bad", "stalled"],
  behind: ["◆", "warning", "lagging"],
  unknown: ["?", "quiet", "unknown"],
};

/** A group's lag trend, shown by shape and text as well as colour. */
export function Pace({ behind }) {
  const [shape, colour, word] = PACES[behind.pace] ?? PACES.unknown;
  const left = behind.caught_up_in_ms ? `, ~${span(behind.caught_up_in_ms)}` : "";
  return html`<span class="pace ${behind.unused ? "quiet" : colour}" title=${behind.unknown}><i aria-hidden="true">${shape}</i> ${word}${left}</span>`;
}

const SUMMARIES = { good: ["●", "good"], warning: ["▲", "warning"], bad: ["■", "bad"] };

/** The cluster's health summary. Screen readers announce its changes. */
export function Sentence() {
  const summary = state.cluster?.summary;
  const [shape, colour] = SUMMARIES[summary?.state] ?? ["○", "quiet"];
  return html`<p class="sentence" aria-live="polite"><i aria-hidden="true" class=${colour}>${shape}</i> <span>${summary ? marks(summary.text) : "Loading the cluster status …"}</span></p>`;
}

/** A line chart with the current value. `points` are pairs of a time and a value. */
export function Chart({ points, label, value, figure = count }) {
  if (!points || points.length < 2) return html`<p class="chart-empty quiet">${label}: the chart appears within 30 seconds.</p>`;
  const [width, height] = [600, 96];
  const [begin, end] = [points[0][0], points.at(-1)[0]];
  const highest = Math.max(1, ...points.map(([, value]) => value));
  const x = (at) => ((at - begin) / (end - begin || 1)) * width;
  const y = (value) => height - 2 - (value / highest) * (height - 6);
  const line = points.map(([at, value]) => `${x(at).toFixed(1)},${y(value).toFixed(1)}`).join(" ");
  return html`
    <figure class="chart">
      <figcaption><span>${label}</span> <b>${value}</b></figcaption>
      <svg viewBox="0 0 ${width} ${height}" preserveAspectRatio="none" aria-hidden="true">
        <polygon points="0,${height} ${line} ${width},${height}" />
        <polyline points=${line} vector-effect="non-scaling-stroke" />
      </svg>
      <p class="quiet scale"><span>${time(begin)}</span><span>scale: 0 to ${figure(highest)}</span><span>${time(end)}</span></p>
    </figure>`;
}

const order = new Map();
let held = null;

/** Keeps the row order fixed while the pointer or the focus is in the table. */
function steady(id, rows, key) {
  const keys = order.get(id);
  if (held === id && keys) {
    const place = new Map(keys.map((one, index) => [one, index]));
    rows = [...rows].sort((a, b) => (place.get(key(a)) ?? Infinity) - (place.get(key(b)) ?? Infinity) || 0);
  }
  order.set(id, rows.map(key));
  return rows;
}

/**
 * A table. Columns are `{ title, cell(row), number, wide }`: numbers are right-aligned. A column with `wide: 1`
 * is hidden on phones, and one with `wide: 2` also on small screens.
 */
export function Table({ id, columns, rows, rowKey, empty }) {
  if (rows.length === 0) return html`<p class="quiet empty">${empty}</p>`;
  const style = ({ number, wide }) => `${number ? "number" : ""} ${wide ? `wide-${wide}` : ""}`;
  const hold = () => { held = id; };
  const release = () => { if (held === id) held = null; };
  return html`
    <table onMouseEnter=${hold} onMouseLeave=${release} onFocusIn=${hold} onFocusOut=${release}>
      <thead><tr>${columns.map((column) => html`<th scope="col" class=${style(column)}>${column.title}</th>`)}</tr></thead>
      <tbody>
        ${steady(id, rows, rowKey).map((row) => html`
          <tr key=${rowKey(row)}>${columns.map((column) => html`<td class=${style(column)}>${column.cell(row)}</td>`)}</tr>`)}
      </tbody>
    </table>`;
}

/** An error message, with a suggested command if there is one. */
export function Refusal({ error }) {
  return html`<div class="card refusal"><p>${marks(error.message)}</p>${error.next && html`<p><${Command} text=${error.next} /></p>`}</div>`;
}

/** A command as it is typed. */
export const Command = ({ text }) => html`<code class="command">${marks(text)}</code>`;

/** Names and figures, side by side. */
export const Facts = ({ of }) => html`
  <dl class="facts">${of.filter(Boolean).map(([title, value]) => html`<div><dt>${title}</dt><dd>${value}</dd></div>`)}</dl>`;
