// Shows the fields of JSON values as columns of the record list.
//
// Invariant: a number keeps the digits that its producer wrote, in browsers that reveal them.

import { html } from "./ui.js";
import { marks } from "./parts.js";
import { field } from "./formats.js";

const COLUMNS_MAX = 12;
const DEPTH_MAX = 4;
const CELL_LENGTH = 160;

/** The fields of each row, which is parsed only once however often it is drawn. */
const parsed = new WeakMap();

const exactNumber = (_, value, context) => (typeof value === "number" && JSON.rawJSON ? JSON.rawJSON(context.source) : value);
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value) && !JSON.isRawJSON?.(value);

function* leaves(object, path) {
  for (const [name, value] of Object.entries(object)) {
    const inner = [...path, name];
    if (isObject(value) && inner.length < DEPTH_MAX) yield* leaves(value, inner);
    else yield [inner.join("."), typeof value === "string" ? value : JSON.stringify(value)];
  }
}

function parse(row) {
  const data = field(row, "value");

  try {
    const value = JSON.parse(data?.schema?.json ?? data?.text, exactNumber);
    return isObject(value) ? new Map(leaves(value, [])) : null;
  } catch {
    return null;
  }
}

/** The texts of a record's fields by their paths, or null unless its value is a whole JSON object. */
function fieldsOf(row) {
  if (!parsed.has(row)) parsed.set(row, parse(row));
  return parsed.get(row);
}

/** The `headings` of the first fields that the rows have, and a function that returns a row's cells, or null if it has no fields. */
export function columnsOf(rows) {
  const all = [...new Set(rows.flatMap((row) => [...(fieldsOf(row)?.keys() ?? [])]))];
  const paths = all.slice(0, COLUMNS_MAX);
  const rest = all.length > paths.length && html`<small>${all.length - paths.length} more fields are in the details.</small>`;

  return {
    headings: html`${rest}<${Cells} texts=${paths} />`,
    cellsOf: (row) => fieldsOf(row) && html`<${Cells} texts=${paths.map((path) => fieldsOf(row).get(path) ?? "")} />`,
  };
}

function Cells({ texts }) {
  const cut = (text) => (text.length > CELL_LENGTH ? `${text.slice(0, CELL_LENGTH)}…` : text);
  return html`<code class="columns">${texts.map((text) => html`<span title=${cut(text)}>${marks(cut(text))}</span>`)}</code>`;
}
