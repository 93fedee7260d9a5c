// The queues, with their waiting, locked and dead records.

import { count, html, url } from "./ui.js";
import { Command, Table, known, marks, name, time, topicLink } from "./parts.js";

const queueLink = (queue) => url(`/queue?name=${encodeURIComponent(queue)}`);
const topicCell = (topic) => html`<a href=${topicLink(topic)}>${name(topic)}</a> `;
const pending = (dead) => (dead > 0 ? html` <span class="warning">+${count(dead)} not written yet</span>` : null);

function deadLetters({ dead_letter_topic, dead_letters, dead, keeps_dead_letters }) {
  if (typeof keeps_dead_letters !== "boolean") return known(null);
  if (!dead_letter_topic) return html`<span class="quiet">not kept</span>`;
  return html`<a href=${topicLink(dead_letter_topic)}>${known(dead_letters)}</a>${pending(dead)}`;
}

const COUNTS = [
  { title: "Lag", number: true, cell: (row) => known(row.lag) },
  { title: "Locked", number: true, cell: (row) => known(row.locked) },
  { title: "Waiting", number: true, cell: (row) => known(row.waiting) },
];

const QUEUES = [
  { title: "Queue", cell: (row) => html`<a href=${queueLink(row.queue)}>${name(row.queue)}</a>` },
  { title: "Topics", wide: 1, cell: (row) => row.topics?.map(topicCell) ?? marks(row.unknown) },
  { title: "Consumers", number: true, wide: 1, cell: (row) => known(row.members) },
  ...COUNTS,
  { title: "Dead letters", number: true, cell: deadLetters },
];

const PARTITIONS = [
  { title: "Topic", cell: (row) => topicCell(row.topic) },
  { title: "Partition", number: true, cell: (row) => row.partition },
  { title: "Start offset", number: true, wide: 1, cell: (row) => known(row.start_offset) },
  ...COUNTS,
  { title: "Dead", number: true, wide: 1, cell: (row) => known(row.dead) },
  { title: "Oldest record", wide: 1, cell: (row) => (row.oldest_at_ms === null ? "" : time(row.oldest_at_ms)) },
];

const SETTINGS = [
  { title: "Setting", cell: (row) => row.name },
  { title: "Value", cell: (row) => html`<span class=${row.is_default ? "quiet" : null}>${marks(row.value)}</span>` },
];

const PARTITIONS_MAX = 500;
const LEGEND = html`<p class="quiet">The lag counts all unfinished records. Consumers hold the locked ones, and the waiting ones will be retried.</p>`;

export const queues = {
  title: () => "Queues",
  source: () => "/api/v1/queues?limit=100",
  view({ document }) {
    if (!document) return null;
    const { queues: rows, total } = document;
    return html`
      <h1>Queues</h1>
      ${rows.length === 0
        ? html`<p class="card">There is no queue. To create one: <${Command} text="floe queue create NAME --topic TOPIC" /></p>`
        : html`<section class="card"><${Table} id="queues" columns=${QUEUES} rows=${rows} rowKey=${(row) => row.queue} /></section>${LEGEND}`}
      ${total > rows.length && html`<p class="quiet">These are the first ${count(rows.length)} of ${count(total)} queues. To list all: <${Command} text="floe queue list" /></p>`}`;
  },
};

export const queue = {
  title: (_, query) => query.get("name") || "Queue",
  source: (_, query) => `/api/v1/queue?name=${encodeURIComponent(query.get("name") ?? "")}`,
  view({ document }) {
    if (!document) return null;
    const { partitions, settings } = document;
    return html`
      <h1>${name(document.queue)}</h1>
      <section class="card"><${Table} id="queue" columns=${QUEUES.slice(1)} rows=${[document]} rowKey=${(row) => row.queue} /></section>
      ${LEGEND}
      <section class="card">
        <${Table} id="partitions" columns=${PARTITIONS} rows=${partitions.slice(0, PARTITIONS_MAX)} rowKey=${(row) => `${row.topic}/${row.partition}`} empty="The queue reads no topic yet." />
      </section>
      ${partitions.length > PARTITIONS_MAX && html`<p class="quiet">These are the first ${PARTITIONS_MAX} partitions. To list all: <${Command} text="floe queue describe NAME" /></p>`}
      ${settings.length > 0 && html`<section class="card"><${Table} id="settings" columns=${SETTINGS} rows=${settings} rowKey=${(row) => row.name} /></section>`}`;
  },
};
