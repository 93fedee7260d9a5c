// What a restore from the newest backup would bring back of each topic.

import { count, html } from "./ui.js";
import { Command, Table, known, marks, name, time, topicLink } from "./parts.js";

const METHODS = { tiered: "tiered", copied: "copied with each backup", none: html`<span class="warning">settings only</span>` };

const COLUMNS = [
  { title: "Topic", cell: (row) => html`<a href=${topicLink(row.topic)}>${name(row.topic)}</a>` },
  { title: "Backup", cell: (row) => METHODS[row.backup] ?? row.backup },
  { title: "Saved at", wide: 1, cell: (row) => (row.saved_at_ms === null ? html`<span class="quiet">not yet</span>` : time(row.saved_at_ms)) },
  { title: "Offsets restored", number: true, wide: 1, cell: (row) => count(row.restorable_offsets) },
  { title: "Offsets lost", number: true, cell: (row) => known(row.lost_offsets) },
];

export const backups = {
  title: () => "Backups",
  source: () => "/api/v1/backups?limit=200",
  view({ document }) {
    if (!document) return null;
    const { bucket, problem, backup_at_ms, topics, total } = document;
    return html`
      <h1>Backups</h1>
      ${problem
        ? html`<p class="warning">There is no backup to show: ${marks(problem)}.</p>`
        : html`<p>The newest backup in ${marks(bucket)} is from ${time(backup_at_ms)}. The table shows what a restore would bring back now.</p>`}
      ${topics.length > 0 && html`<section class="card"><${Table} id="backups" columns=${COLUMNS} rows=${topics} rowKey=${(row) => row.topic} /></section>`}
      ${total > topics.length && html`<p class="quiet">These are the first ${count(topics.length)} of ${count(total)} topics. To list all: <${Command} text="floe remote status" /></p>`}`;
  },
};
