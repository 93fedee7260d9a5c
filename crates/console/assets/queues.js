// The columns that describe a queue, which the overview and the pages of topics and queues share.

import { count, html } from "./ui.js";
import { known, marks, name, queueLink, span, topicLink } from "./parts.js";

export const queueName = (row) => html`<a href=${queueLink(row.queue)}>${name(row.queue)}</a>`;
export const topicCell = (topic) => html`<a href=${topicLink(topic)}>${name(topic)}</a>`;
const pending = (dead) => (dead > 0 ? html` <span class="warning">+${count(dead)} not written yet</span>` : null);

function deadLetters({ dead_letter_topic, dead_letters, pending_dead_letters, dead, keeps_dead_letters }) {
  if (typeof keeps_dead_letters !== "boolean") return known(null);
  if (!dead_letter_topic) return html`<span class="quiet">not kept</span>`;
  return html`<a href=${topicLink(dead_letter_topic)}>${known(pending_dead_letters ?? dead_letters)}</a>${pending(dead)}`;
}

/** Delayed jobs count as lag, so without this note their queue would look stuck. */
const lag = (row) => html`${row.attention?.includes("unavailable") ? html`<span class="bad">unavailable</span>` : known(row.lag)}${row.delay_ms > 0 && html`<br /><small class="quiet">delayed by ${span(row.delay_ms)}</small>`}`;

export const COUNTS = [
  { title: "Lag", number: true, cell: lag },
  { title: "Locked", number: true, wide: 1, cell: (row) => known(row.locked) },
  { title: "Waiting", number: true, wide: 1, cell: (row) => known(row.waiting) },
];

export const QUEUES = [
  { title: "Queue", cell: queueName },
  { title: "Topics", wide: 1, cell: (row) => row.topics?.map((topic, place) => html`${place > 0 && ", "}${topicCell(topic)}`) ?? marks(row.unknown) },
  { title: "Consumers", number: true, wide: 1, cell: (row) => known(row.members) },
  ...COUNTS,
  { title: "Dead letters", number: true, cell: deadLetters },
];

/** Says that a ranked list has not reached all queues yet. */
export const Unchecked = ({ page }) => page?.unchecked > 0 && html`<p class="quiet">Queues that have not been checked yet: ${count(page.unchecked)}</p>`;

export const queueLinks = (rows) => rows.map((row) => html`${queueName(row)} `);

/** The queues on the page of a topic. */
export const READER_COLUMNS = [QUEUES[0], QUEUES[2], ...COUNTS];

export const OVERVIEW_COLUMNS = [QUEUES[0], QUEUES[2], COUNTS[0], QUEUES.at(-1)];
