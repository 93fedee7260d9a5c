// A list of records with column headings, in which each record can be opened, and the choice of how bytes are shown.

import { html, url } from "./ui.js";
import { redraw, state } from "./state.js";
import { Facts, bytes, marks, time, zone } from "./parts.js";
import { FORMATS, bytesOf, field, hexDump, oneLine, resolve, textOf } from "./formats.js";
import { open } from "./changes.js";

/** How many characters or bytes of a key or value the list shows, and how many the details of a record show. */
const LINE_LENGTH = 240;
const DETAIL_LENGTH = 16 << 10;

export const place = (row) => `${row.partition}/${row.offset}`;

/** The chosen formats and the ids of the opened records. They last while the topic's page is open. */
const display = () => (state.own.display ??= { key: "auto", value: "auto", opened: new Set() });

/** Indents JSON without parsing it, so that large numbers are not rounded. */
export function indented(text) {
  if (!/^\s*[[{]/.test(text)) return text;
  let [out, depth, isQuoted] = ["", 0, false];
  const line = () => `\n${"  ".repeat(Math.min(depth, 40))}`;
  for (let place = 0; place < text.length; place += 1) {
    const sign = text[place];
    if (isQuoted) {
      out += sign;
      if (sign === "\\") out += text[++place] ?? "";
      else if (sign === '"') isQuoted = false;
    } else if (sign === '"') {
      isQuoted = true;
      out += sign;
    } else if (sign === "{" || sign === "[") {
      const close = text.slice(place + 1).match(/^\s*([}\]])/);
      if (close) {
        out += sign + close[1];
        place += close[0].length;
      } else {
        depth += 1;
        out += sign + line();
      }
    } else if (sign === "}" || sign === "]") {
      depth = Math.max(0, depth - 1);
      out += line() + sign;
    } else if (sign === ",") out += sign + line();
    else if (sign === ":") out += ": ";
    else if (!/\s/.test(sign)) out += sign;
  }
  return out;
}

/** In a narrow column, the id of a schema would leave no room for the decoded text. */
function Line({ data, format, most = LINE_LENGTH, isNarrow }) {
  const { text, note } = oneLine(data, format, most);
  const hasNote = note && !(isNarrow && resolve(data, format) === "json");
  return html`${hasNote && html`<small class="quiet">${note} </small>`}${marks(text)}`;
}

function Value({ data }) {
  const format = resolve(data, display().value);
  if (format === "json") return html`<pre tabindex="0">${marks(indented(data.schema.json))}</pre>`;
  if (format === "text") return html`<pre tabindex="0">${marks(indented(textOf(data)))}</pre>`;
  if (format === "integer") return html`<pre tabindex="0"><${Line} data=${data} format=${format} /></pre>`;
  return html`<pre class="dump" tabindex="0">${hexDump(bytesOf(data))}</pre>`;
}

function Details({ row, keyData, value, allows }) {
  const whole = (data, format) => (data === null ? html`<i>null</i>` : html`<${Line} data=${data} format=${format} most=${DETAIL_LENGTH} />`);
  const date = new Date(row.timestamp_ms);
  const note = value && oneLine(value, display().value, 0).note;
  return html`
    <${Facts} of=${[
      ["Timestamp (UTC)", Number.isNaN(date.getTime()) ? `${row.timestamp_ms} ms` : date.toISOString()],
      ["Key", whole(keyData, display().key)],
      ["Value", value === null ? "null (a tombstone, which deletes the key in a compacted topic)" : `${bytes(row.value_bytes ?? bytesOf(value).length)}${note && `, ${note}`}`],
      ...row.headers.map((header) => [`Header ${marks(header.key)}`, whole(field(header, "value"), "auto")]),
    ]} />
    ${value !== null && html`<${Value} data=${value} />`}
    ${value?.schema?.error && html`<p class="quiet">The value is not decoded: ${marks(value.schema.error)}</p>`}
    ${[keyData, value].map((data) => data?.schema?.warning && html`<p class="warning">${marks(data.schema.warning)}</p>`)}
    ${(row.truncated || value?.schema?.truncated) && html`<p class="quiet">Only the first 16 KiB of each part and the first 32 headers are shown. An export contains the whole record.</p>`}
    <p class="buttons">
      ${value !== null && html`<a href=${url(`/api/v1/topics/${encodeURIComponent(row.topic)}/records/${place(row)}?value`)} download>Download the value</a>`}
      ${allows.changes && html`<button onClick=${() => open("again", { row })}>Send again …</button>`}
    </p>`;
}

function Record({ id, row, note, allows, columns }) {
  const { opened, ...formats } = display();
  const [key, value] = [field(row, "key"), field(row, "value")];
  // Formatting a large value is slow, so the details are rendered only while the record is open.
  const toggle = (event) => {
    if (event.target.open) opened.add(id);
    else opened.delete(id);
    redraw();
  };
  return html`
    <li>
      <details onToggle=${toggle}>
        <summary>
          <time>${time(row.timestamp_ms)}</time>
          <span class="partition number">${row.partition}</span>
          <span class="offset number">${row.offset}</span>
          <span class="key">${key === null ? html`<span class="quiet">no key</span>` : html`<${Line} data=${key} format=${formats.key} isNarrow />`}</span>
          ${columns?.cellsOf(row) ?? html`<code>${value === null ? html`<i class="quiet">tombstone</i>` : html`<${Line} data=${value} format=${formats.value} />`}</code>`}
          ${note && html`<small class="note">${note}</small>`}
        </summary>
        ${opened.has(id) && html`<${Details} row=${row} keyData=${key} value=${value} allows=${allows} />`}
      </details>
    </li>`;
}

function FormatChoice({ part, title }) {
  const choose = (event) => {
    display()[part] = event.target.value;
    redraw();
  };
  return html`
    <select name=${`${part}_format`} aria-label=${`${title} format`} value=${display()[part]} onChange=${choose}>
      ${FORMATS.map(([format, text]) => html`<option value=${format}>${text}</option>`)}
    </select>`;
}

async function chooseColumns(event) {
  display().columns = event.target.checked ? await import("./columns.js") : null;
  redraw();
}

/** `rows` consist of an id, a record and an optional note. A record stays open for as long as its id is listed. */
export function RecordList({ rows, allows }) {
  const columns = display().columns?.columnsOf(rows.map(([, row]) => row));

  return html`
    <div class="records card">
      <div class="headings">
        <span>Time (${zone()})</span>
        <span class="number">Partition</span>
        <span class="number">Offset</span>
        <span class="choice">Key <${FormatChoice} part="key" title="Key" /></span>
        <span class="choice">Value <${FormatChoice} part="value" title="Value" /><label class="check"><input type="checkbox" defaultChecked=${Boolean(columns)} onChange=${chooseColumns} /> Columns</label></span>
        ${columns?.headings}
      </div>
      <ul>${rows.map(([id, row, note]) => html`<${Record} key=${id} id=${id} row=${row} note=${note} allows=${allows} columns=${columns} />`)}</ul>
    </div>`;
}
