// The list of unfinished transactions, with the partitions in which they hold back consumers.

import { count, html } from "./ui.js";
import { Command, Table, known, marks, span, topicLink } from "./parts.js";

/** How many partitions a row names. */
const PARTITIONS_SHOWN = 4;

const STATES = { ongoing: "open", prepare_commit: "committing", prepare_abort: "aborting" };

const isOrphaned = (row) => row.state === "orphaned";

function partitions(row) {
  const parts = row.partitions.slice(0, PARTITIONS_SHOWN).map(({ topic, partition }) =>
    (topic === null ? html`<span class="quiet">unknown topic</span>` : html`<a href=${topicLink(topic)}>${topic}</a> ${partition}`));
  if (row.partitions.length > parts.length) parts.push(`${count(row.partitions.length - parts.length)} more`);
  if (row.has_offsets) parts.push("group offsets");
  return parts.map((part, place) => html`${place > 0 && ", "}${part}`);
}

const COLUMNS = [
  { title: "Transactional id", cell: (row) => (isOrphaned(row) ? html`<span class="quiet">producer ${row.producer_id}</span>` : html`<span class="member">${marks(row.transactional_id)}</span>`) },
  { title: "State", cell: (row) => (isOrphaned(row) ? html`<span class="bad">orphaned</span>` : STATES[row.state] ?? row.state) },
  { title: "Open for", number: true, cell: (row) => span(row.open_for_ms) },
  { title: "Timeout", number: true, wide: 2, cell: (row) => span(row.timeout_ms) },
  { title: "Offsets held back", number: true, wide: 1, cell: (row) => known(row.held_back) },
  { title: "Partitions", wide: 1, cell: partitions },
];

export const transactions = {
  title: () => "Transactions",
  source: () => "/api/v1/transactions",
  view({ document }) {
    if (!document) return null;
    const { transactions: rows, total, complete } = document;
    return html`
      <h1>Open transactions</h1>
      ${rows.some(isOrphaned) && html`<p class="warning">An orphaned transaction never ends by itself. To abort it: <${Command} text="floe transaction abort --orphaned" /></p>`}
      <section class="card">
        <${Table} id="transactions" columns=${COLUMNS} rows=${rows} rowKey=${(row) => `${row.state === "orphaned"}/${row.producer_id}`}
          empty=${complete ? "No transaction is open." : "No open transaction could be listed."} />
      </section>
      ${total > rows.length && html`<p class="quiet">These are the ${count(rows.length)} oldest of ${count(total)} transactions.</p>`}`;
  },
};
