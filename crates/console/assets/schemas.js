// The subjects of the schema registry, and their versions.

import { count, html } from "./ui.js";
import { go, state } from "./state.js";
import { Command, Facts, Table, marks } from "./parts.js";
import { open } from "./changes.js";
import { diff } from "./diff.js";
import { indented } from "./record.js";
import { link, registerDialog } from "./register.js";

const COLUMNS = [
  { title: "Subject", cell: (row) => html`<a href=${link(row.subject)}>${marks(row.subject)}</a>` },
  { title: "Type", cell: (row) => html`<span class="words">${row.type}</span>` },
  { title: "Version", number: true, cell: (row) => row.version },
  { title: "Id", number: true, wide: 1, cell: (row) => row.id },
  { title: "Compatibility", wide: 1, cell: (row) => html`<span class="words">${row.compatibility}</span>` },
];

function find(event) {
  event.preventDefault();
  go(`${state.path}?${new URLSearchParams(new FormData(event.target))}`, true);
}

export const schemas = {
  title: () => "Schemas",
  source: (_, query) => `/api/v1/schemas?${query}`,
  view: ({ document }) => document && html`
    <div class="title"><h1>Schemas</h1>${document.allows.changes && html`<button onClick=${() => open(registerDialog)}>Register a schema …</button>`}</div>
    ${document.external_registry && html`<p>Records are decoded with the schemas of ${document.external_registry}, which this page does not list.</p>`}
    <form class="filters card" onSubmit=${find}>
      <label>Subject prefix <input name="prefix" defaultValue=${state.query.get("prefix") ?? ""} autocomplete="off" /></label>
      <span class="buttons"><button>Find</button></span>
    </form>
    ${document.total === 0
      ? html`<p>There are no such subjects. Serializers register their schemas, and so does <${Command} text="floe schema add --help" /></p>`
      : html`<section class="card"><${Table} id="subjects" columns=${COLUMNS} rows=${document.subjects} rowKey=${(row) => row.subject} /></section>`}
    ${document.total > document.subjects.length && html`<p class="quiet">These are the first of ${count(document.total)} subjects.</p>`}`,
};

/** A version as text, with the type and the references, which can change while the schema stays the same. */
function wholeText({ schemaType = "AVRO", references = [], schema }) {
  const imports = references.map((one) => `Imports ${one.name}: ${one.subject}, version ${one.version}`);
  return [`Type: ${schemaType}`, ...imports, "", indented(schema)].join("\n");
}

const TAGS = { "+": "ins", "-": "del", " ": "span" };

function Difference({ versions }) {
  const [older, newer] = versions.sort((a, b) => a.version - b.version);
  const rows = diff(wholeText(older), wholeText(newer));
  const lines = (sign) => count(rows.filter((row) => row.sign === sign).length);

  return html`
    <p role="status">Lines from version ${older.version} to ${newer.version}: ${lines("+")} added, ${lines("-")} removed</p>
    <pre class="diff" tabindex="0">${rows.map(({ sign, line }) => html`<${TAGS[sign]}>${sign} ${marks(line)}<//>`)}</pre>`;
}

export const schema = {
  title: () => "Schema",
  source: (_, query) => `/api/v1/schema?${query}`,
  view({ document }) {
    if (!document) return null;
    const { subject, version, id, schemaType = "AVRO", references = [], deleted, schema: text } = document.shown;
    const near = document.versions.filter((one) => Math.abs(one - version) <= 50);
    const compare = ({ target }) => go(link(subject, version) + (target.value && `&compare=${target.value}`));
    return html`
      <div class="title">
        <h1>${marks(subject)}</h1>
        <span class="buttons">
          ${near.length > 1 && html`
            <select aria-label="Compare with" value=${state.query.get("compare") ?? ""} onChange=${compare}>
              <option value="">Compare with …</option>
              ${near.filter((one) => one !== version).map((one) => html`<option value=${one}>Compare with version ${one}</option>`)}
            </select>`}
          ${document.allows.changes && html`<button onClick=${() => open(registerDialog, document.shown)}>New version …</button>`}
        </span>
      </div>
      <section class="card schema">
        <${Facts} of=${[
          ["Version", html`<span class="names">${near.map((one) => (one === version ? html`<b>${one}${deleted && " (deleted)"}</b> ` : html`<a href=${link(subject, one)}>${one}</a> `))}</span>`],
          ["Id", id],
          ["Type", schemaType],
          ["Compatibility", document.compatibility],
          ["Mode", document.mode],
          ...references.map((one) => [`Imports ${marks(one.name)}`, html`<a href=${link(one.subject, one.version)}>${marks(one.subject)}, version ${one.version}</a>`]),
        ]} />
        ${document.compared ? html`<${Difference} versions=${[document.compared, document.shown]} />` : html`<pre tabindex="0">${marks(indented(text))}</pre>`}
      </section>`;
  },
};
