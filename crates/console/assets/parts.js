// What several pages show: figures, states, tables.

import { count, html, url } from "./ui.js";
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

/** A size in bytes, or "unknown". */
export const size = (figure) => (figure === null || figure === undefined ? known(null) : bytes(figure));

export function rate(perSecond) {
  if (perSecond === null || perSecond === undefined) return html`<span class="quiet">…</span>`;
  return `${count(perSecond < 10 ? Math.round(perSecond * 10) / 10 : Math.round(perSecond))}/s`;
}

const padded = (number, digits = 2) => String(number).padStart(digits, "0");
const day = (date) => `${date.getFullYear()}-${padded(date.getMonth() + 1)}-${padded(date.getDate())}`;

/** 12:03:04 in the browser's time zone. */
export const clock = (date) => [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => padded(part)).join(":");

/** 12:03:04, or 2026-12-17 12:03:04 on another day than today. */
export function time(ms) {
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return `${ms} ms`;
  return day(date) === day(new Date(now())) ? clock(date) : `${day(date)} ${clock(date)}`;
}

let zoneName;
/** The name of the browser's time zone. It is looked up at its first use, because starting `Intl` delays a page. */
export const zone = () => (zoneName ??= new Intl.DateTimeFormat().resolvedOptions().timeZone);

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
export const topicLink = (topic) => url(`/topics/${encodeURIComponent(topic)}`);
export const groupLink = (group) => url(`/group?name=${encodeURIComponent(group)}`);
export const nodeLink = (node) => url(`/nodes/${node}`);
export const queueLink = (queue) => url(`/queue?name=${encodeURIComponent(queue)}`);
export const topicPath = (topic) => `/api/v1/topics/${encodeURIComponent(topic)}`;
export const numberOf = (text) => (text ? Number(text) : undefined);

/** Parses lines of the form `name=value`. */
export const pairsOf = (text, noun) => text.split(/\r?\n/).filter((line) => line.trim()).map((line) => {
  const at = line.indexOf("=");
  if (at < 1) throw new Error(`A ${noun} must have the form name=value: ${line}`);
  return { key: line.slice(0, at), value: line.slice(at + 1) };
});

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
  // A group whose consumers were shut down is not a fault.
  const isInactive = behind.members === 0 && ["stands_still", "keeps_up"].includes(behind.pace);
  const [shape, colour, word] = isInactive ? ["○", "quiet", "no active members"] : PACES[behind.pace] ?? PACES.unknown;
  const left = behind.caught_up_in_ms ? `, ~${span(behind.caught_up_in_ms)}` : "";
  return html`<span class="pace ${behind.unused ? "quiet" : colour}" title=${behind.unknown}><i aria-hidden="true">${shape}</i> ${word}${left}</span>`;
}

const SUMMARIES = { good: ["●", "good"], warning: ["▲", "warning"], bad: ["■", "bad"] };

/** Whether the user lacks Describe on the cluster, so that no node reports its health. That is no fault of the cluster. */
export const isTeamView = (cluster) => cluster?.diagnosis.unknown.length > 0 && cluster.diagnosis.unknown.every((node) => node.reason === "denied");

function summaryOf(cluster) {
  if (!cluster) return { text: "Loading the cluster status …" };
  if (!isTeamView(cluster) || cluster.summary.state === "bad" || cluster.nodes.some((node) => !node.alive)) return cluster.summary;
  return { text: "All nodes are running, and none of your partitions is unavailable." };
}

/** The cluster's health summary. Screen readers announce its changes. */
export function Sentence() {
  const summary = summaryOf(state.cluster);
  const [shape, colour] = SUMMARIES[summary.state] ?? ["○", "quiet"];
  return html`<p class="sentence" aria-live="polite"><i aria-hidden="true" class=${colour}>${shape}</i> <span>${marks(summary.text)}</span></p>`;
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
