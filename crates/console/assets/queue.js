// The list of queues, and the page of one queue with its waiting, locked and dead records.

import { ask, count, html } from "./ui.js";
import { now, redraw, state } from "./state.js";
import { Command, Facts, Refusal, Table, known, marks, name, span, time } from "./parts.js";
import { Chart, Ranges } from "./chart.js";
import { open } from "./changes.js";
import { createDialog, purgeDialog, resetDialog } from "./queue-changes.js";
import { COUNTS, QUEUES, Unchecked, topicCell } from "./queues.js";
import { RecordList, place } from "./record.js";
import { redriveDialog } from "./redrive.js";
import { List } from "./topics.js";

const PARTITIONS = [
  { title: "Topic", cell: (row) => topicCell(row.topic) },
  { title: "Partition", number: true, cell: (row) => row.partition },
  { title: "Start offset", number: true, wide: 1, cell: (row) => known(row.start_offset) },
  ...COUNTS,
  { title: "Awaiting DLQ", number: true, wide: 1, cell: (row) => known(row.dead) },
  { title: "Oldest record", wide: 1, cell: (row) => (row.oldest_at_ms === null ? "" : time(row.oldest_at_ms)) },
];

const SETTINGS = [
  { title: "Setting", cell: (row) => row.name },
  { title: "Value", cell: (row) => html`<span class=${row.is_default ? "quiet" : null}>${marks(row.value)}</span>` },
];

const isOrdering = (row) => row.name === "share.key.ordering.enable" && /^true$/i.test(row.value);

const PARTITIONS_MAX = 500;
const LEGEND = html`<p class="quiet">The lag counts all unfinished records, including delayed ones. Consumers hold the locked ones, and the waiting ones will be retried.</p>`;

export const queues = {
  title: () => "Queues",
  source: (_, query) => `/api/v1/queues?${new URLSearchParams({ search: query.get("search") ?? "", sort: query.get("sort") || "lag" })}`,
  view({ document, query }) {
    if (!document) return null;
    const none = query.get("search") ? "No matching queues." : html`There is no queue. To create one: <${Command} text="floe queue create NAME --topic TOPIC" />`;
    return html`
      <div class="title"><h1>Queues</h1>${document.allows.changes && html`<button onClick=${() => open(createDialog)}>New queue …</button>`}</div>
      <${List} kind="queues" columns=${QUEUES} rowKey=${(row) => row.queue} empty=${none}
        sorts=${[["lag", "by lag"], ["attention", "needs attention"], ["name", "by name"]]} />
      <${Unchecked} page=${document} />
      ${document.total > 0 && LEGEND}`;
  },
};

const reasonOf = (row) => marks(row.reason ?? "no reason given");
const REASONS = [{ title: "Reason", cell: reasonOf }, { title: "Letters", number: true, cell: (row) => count(row.count) }];
const LETTERS_AGE_MAX_MS = 30_000;

/** Reading the letters is expensive, so they are loaded again only when their number changes, and rarely otherwise. */
async function loadLetters(own, { queue, dead_letters, pending_dead_letters }) {
  const stamp = `${queue}/${dead_letters}/${pending_dead_letters}`;
  const isCurrent = (own.stamp === stamp || own.error) && Date.now() - own.loadedAt < LETTERS_AGE_MAX_MS;
  if (own.isLoading || isCurrent) return;

  own.isLoading = true;
  const [{ value, reason }] = await Promise.allSettled([ask(`/api/v1/queue/dead-letters?decode=1&name=${encodeURIComponent(queue)}`)]);
  Object.assign(own, { page: value, error: reason, stamp, loadedAt: Date.now(), isLoading: false });
  redraw();
}

function Letters({ document }) {
  if (!document.allows.records) return html`<p class="quiet">To see them here, set http.records to true.</p>`;

  loadLetters(state.own, document);
  const { page, error } = state.own;
  if (error) return html`<${Refusal} error=${error} />`;
  if (!page) return html`<p class="quiet">…</p>`;

  const { letters, reasons, complete } = page;
  if (complete && letters.length === 0) return html`<p class="quiet">No dead letter awaits a redrive.</p>`;

  const total = reasons.reduce((sum, row) => sum + row.count, 0);
  const note = (row) => html`${reasonOf(row)} <span class="quiet">· ${marks(row.topic)}/${row.partition}@${row.offset} · deliveries: ${known(row.deliveries)}</span>`;
  return html`
    <section class="card reasons"><${Table} id="reasons" columns=${REASONS} rows=${reasons.slice(0, 10)} rowKey=${reasonOf} /></section>
    <${RecordList} rows=${letters.map((row) => [place(row.letter), row.letter, note(row)])} allows=${document.allows} />
    ${(!complete || total > letters.length) && html`
      <p class="quiet">The list has the first ${letters.length} letters, and the reasons cover ${count(total)}. To list more: <${Command} text="floe queue dead NAME" /></p>`}`;
}

/** Says when the oldest job is due. That is an estimate, because the delay counts from the append and not from the timestamp. */
function Delay({ document: { delay_ms, partitions } }) {
  const dueAt = partitions.reduce((first, row) => Math.min(first, row.oldest_at_ms ?? Infinity), Infinity) + delay_ms;
  return html`
    <p class="delay">
      This queue delivers each job ${span(delay_ms)} after it was produced, and counts it as lag until then.
      ${dueAt < Infinity && ` By its timestamp, the oldest job ${dueAt > now() ? "is due at" : "has been due since"} ${time(dueAt)}.`}
    </p>`;
}

export const queue = {
  title: (_, query) => query.get("name") || "Queue",
  source: (_, query) => `/api/v1/queue?name=${encodeURIComponent(query.get("name") ?? "")}`,
  view({ document }) {
    if (!document) return null;
    const { partitions, settings } = document;
    return html`
      <div class="title">
        <h1>${name(document.queue)}</h1>
        ${document.allows.changes && partitions.length > 0 && html`
          <span class="buttons">
            <button onClick=${() => open(resetDialog, document)}>Reset …</button>
            <button class="danger" onClick=${() => open(purgeDialog, document)}>Purge …</button>
          </span>`}
      </div>
      ${document.delay_ms > 0 && html`<${Delay} document=${document} />`}
      ${settings.some(isOrdering) && html`<p>This queue delivers a job only after the earlier ones with its key are finished.</p>`}
      <div class="overview">
        <${Facts} of=${QUEUES.slice(1).map((column) => [column.title, column.cell(document)])} />
        <${Chart} points=${document.history} value=${known(document.lag)} label="Lag in records"><${Ranges} /><//>
      </div>
      ${LEGEND}
      ${document.dead_letter_topic && html`
        <div class="title">
          <h2>Dead letters</h2>
          ${document.allows.changes && html`<button disabled=${document.pending_dead_letters === 0} onClick=${() => open(redriveDialog, document)}>Redrive …</button>`}
        </div>
        <${Letters} document=${document} />`}
      <h2>Partitions</h2>
      <section class="card">
        <${Table} id="partitions" columns=${PARTITIONS} rows=${partitions.slice(0, PARTITIONS_MAX)} rowKey=${(row) => `${row.topic}/${row.partition}`} empty="The queue reads no topic yet." />
      </section>
      ${partitions.length > PARTITIONS_MAX && html`<p class="quiet">These are the first ${PARTITIONS_MAX} partitions. To list all: <${Command} text="floe queue describe NAME" /></p>`}
      ${settings.length > 0 && html`<h2>Settings</h2><section class="card settings"><${Table} id="settings" columns=${SETTINGS} rows=${settings} rowKey=${(row) => row.name} /></section>`}`;
  },
};
