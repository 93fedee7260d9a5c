// The mirrors, with the state and the lag of each topic.

import { count, html } from "./ui.js";
import { Command, Table, known, name, topicLink } from "./parts.js";

const ROWS_MAX = 200;
const TROUBLED = ["stopped", "waiting"];
const seconds = (ms) => (ms === null ? known(null) : `${(ms / 1000).toFixed(1)} s`);

const COLUMNS = [
  { title: "Topic", cell: (row) => html`<a href=${topicLink(row.topic)}>${name(row.topic)}</a>` },
  { title: "State", cell: (row) => html`<span class=${TROUBLED.includes(row.state) ? "warning" : ""}>${row.state}</span>` },
  { title: "Lag", number: true, cell: (row) => known(row.lag) },
  { title: "Behind", number: true, wide: 1, cell: (row) => seconds(row.behind_ms) },
  { title: "Detail", wide: 1, cell: (row) => row.detail },
];

function Mirror({ mirror }) {
  // Topics that need attention come first, so that the limit does not hide them.
  const rows = mirror.topics.toSorted((one, other) => (one.detail === null) - (other.detail === null));
  return html`
    <h2>${name(mirror.mirror)}</h2>
    ${mirror.problems.map((problem) => html`<p class="warning">${problem}</p>`)}
    ${mirror.not_copied.map((omission) => html`<p class="quiet">${omission}</p>`)}
    <p>
      ${mirror.offsets_age_ms === null ? "Group offsets have not been copied yet." : `Group offsets are ${seconds(mirror.offsets_age_ms)} old.`}
      ${mirror.missing_acls > 0 && ` This cluster lacks ${count(mirror.missing_acls)} of the source's ACLs.`}
    </p>
    <section class="card"><${Table} id=${`mirror-${mirror.mirror}`} columns=${COLUMNS} rows=${rows.slice(0, ROWS_MAX)} rowKey=${(row) => row.topic} /></section>
    ${rows.length > ROWS_MAX && html`<p class="quiet">These are ${ROWS_MAX} of ${count(rows.length)} topics. To list all: <${Command} text="floe mirror status" /></p>`}`;
}

export const mirrors = {
  title: () => "Mirrors",
  source: () => "/api/v1/mirrors",
  view({ document }) {
    if (!document) return null;
    return html`
      <h1>Mirrors</h1>
      ${document.mirrors.length === 0 && html`<p>This cluster mirrors no other one. To begin: <${Command} text="floe mirror add --help" /></p>`}
      ${document.mirrors.map((mirror) => html`<${Mirror} key=${mirror.mirror} mirror=${mirror} />`)}`;
  },
};
