// The form that selects a topic's records, and the conversion of the page's query to the parameters of the API.

import { html } from "./ui.js";
import { go, state } from "./state.js";
import { integerKeys } from "./formats.js";

const KEY_TYPES = [["", "text"], ["hex", "hex"], ["integer", "integer"]];
/** The parameters of the fields under "More filters". */
const MORE = ["key_type", "match_case", "from", "until", "partition"];

export const isSearch = () => ["key", "contains", "where", "field"].some((name) => state.query.get(name));

/** The API parameters that the page's query stands for. Throws an Error if the key does not have the chosen type. */
export function parameters() {
  const { query } = state;
  const chosen = new URLSearchParams(["from", "until", "partition", "contains", "where", "field"].filter((name) => query.get(name)).map((name) => [name, query.get(name)]));
  chosen.set("decode", "1");
  if (query.get("contains") && !query.get("match_case")) chosen.set("ignore_case", "1");
  const [key, type] = [query.get("key"), query.get("key_type")];
  if (!key) return chosen;
  chosen.set("everywhere", "1");
  if (type === "hex") chosen.set("key_hex", key.replace(/^\s*0x|\s/gi, ""));
  else if (type === "integer") {
    const encodings = integerKeys(key.trim());
    if (encodings.length === 0) throw Object.assign(new Error(`The key is not a 64-bit integer: ${key}`), { code: "invalid" });
    for (const hex of encodings) chosen.append("key_hex", hex);
  } else chosen.set("key", key);
  return chosen;
}

/** Converts a local time such as `2026-12-24T12:03` to the API's position syntax. */
const atTime = (local) => (local ? `@${new Date(local).toISOString()}` : "");

function localTime(position) {
  const date = new Date(position.slice(1));
  if (!/^@\d{4}-/.test(position) || Number.isNaN(date.getTime())) return "";
  return new Date(date.getTime() - date.getTimezoneOffset() * 6e4).toISOString().slice(0, 19);
}

function submit(event) {
  event.preventDefault();
  const { time, offset, until, text, ...fields } = Object.fromEntries(new FormData(event.target));
  const chosen = { ...fields, contains: text, from: atTime(time) || offset, until: atTime(until) };
  const query = new URLSearchParams(Object.entries(chosen).filter(([, value]) => value)).toString();
  go(state.path + (query ? `?${query}` : ""), true);
}

/** A choice that keeps what the user selected when the page is redrawn. */
const Choice = ({ name, options }) => html`
  <select name=${name}>
    ${options.map(([value, title]) => html`<option value=${value} defaultSelected=${(state.query.get(name) ?? "") === value}>${title}</option>`)}
  </select>`;

export function Filters({ topic }) {
  const given = (name) => state.query.get(name) ?? "";
  const partitions = [["", "all"], ...topic.partitions.map((row) => [String(row.partition), row.partition])];
  const hasMore = MORE.some(given);
  return html`
    <form class="filters card" onSubmit=${submit} key=${state.query.toString()}>
      <label>Key <input name="key" defaultValue=${given("key")} placeholder="exact key" autocomplete="off" /></label>
      <label>Text <input name="text" defaultValue=${given("contains")} placeholder="in key, value or headers" autocomplete="off" /></label>
      <label>Where <input name="where" defaultValue=${given("where")} placeholder="speed>=80 and courier.id=42" autocomplete="off" /></label>
      ${given("field") && html`<label>Field <input name="field" defaultValue=${given("field")} autocomplete="off" /></label>`}
      <span class="buttons"><button>Find</button>${(hasMore || isSearch()) && html`<a href=${state.path}>Clear</a>`}</span>
      <details open=${hasMore}>
        <summary>More filters</summary>
        <div class="filters">
          <label>From time <input name="time" type="datetime-local" step="1" defaultValue=${localTime(given("from"))} /></label>
          <label class="short">or offset <input name="offset" inputmode="numeric" pattern="[0-9]*" defaultValue=${/^\d+$/.test(given("from")) ? given("from") : ""} /></label>
          <label>Until time <input name="until" type="datetime-local" step="1" defaultValue=${localTime(given("until"))} /></label>
          ${topic.partitions.length > 1 && html`<label class="short">Partition <${Choice} name="partition" options=${partitions} /></label>`}
          <label class="short">Key type <${Choice} name="key_type" options=${KEY_TYPES} /></label>
          <label class="check"><input name="match_case" type="checkbox" value="1" defaultChecked=${Boolean(given("match_case"))} /> Match case</label>
        </div>
      </details>
    </form>`;
}
