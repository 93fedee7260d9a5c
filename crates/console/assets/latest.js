// The newest record of one key of a topic, or of the keys with a prefix. The listed keys are watched, so their values stay current.

import { ask, html, url } from "./ui.js";
import { go, redraw, state } from "./state.js";
import { Command, Refusal } from "./parts.js";
import { open } from "./changes.js";
import { bytesOf, field, toHex } from "./formats.js";
import { RecordList } from "./record.js";

const PAGE_KEYS = 50;
/** The limits of a stream: the length of its address, and of one key in hexadecimal. */
const QUERY_LENGTH_MAX = 12000;
const KEY_HEX_MAX = 2048;

const address = (params) => `/api/v1/topics/${encodeURIComponent(state.params[0])}/latest?decode=1&${params}`;

/** Identifies a key, whether or not it is text. */
const hexOf = (row) => row.key_hex ?? toHex(bytesOf(field(row, "key")));

/** Called whenever the page or its parameters change. */
export function openLatest() {
  closeLatest();
  state.own.latest = null;
  if (state.query.get("tab") !== "latest") return;
  // `rows` maps each key to its record, or to null if it has no value.
  const mine = { key: state.query.get("key"), rows: new Map(), next: null, isBusy: true, error: null, stream: null };
  state.own.latest = mine;
  if (!mine.key) return load(mine);
  // A stream starts with the current record, and also reports a key that is written later.
  mine.rows.set(hexOf({ key: mine.key }), null);
  showLatest(!document.hidden);
}

export function closeLatest() {
  const mine = state.own.latest;
  if (!mine) return;
  mine.isOver = true;
  mine.stream?.close();
}

/** Closes the stream while the page is hidden, because browsers allow only six connections per server. */
export function showLatest(isVisible) {
  const mine = state.own.latest;
  if (!mine || mine.error) return;
  if (isVisible) listen(mine);
  else mine.stream?.close();
}

async function load(mine) {
  const query = new URLSearchParams({ prefix: state.query.get("prefix") ?? "", limit: PAGE_KEYS });
  if (state.query.get("after")) query.set("after", state.query.get("after"));
  try {
    const answer = await ask(address(query));
    mine.rows = new Map(answer.records.map((row) => [hexOf(row), row]));
    mine.next = answer.next;
    mine.unavailable = answer.unavailable_partitions;
    if (!mine.isOver && !document.hidden) listen(mine);
  } catch (error) {
    mine.error = error;
  }
  mine.isBusy = false;
  redraw();
}

function listen(mine) {
  mine.stream?.close();
  let query = "";
  for (const hex of mine.rows.keys()) {
    if (hex.length <= KEY_HEX_MAX && query.length + hex.length < QUERY_LENGTH_MAX) query += `key_hex=${hex}&`;
    else mine.hasUnwatchedKeys = true;
  }
  if (!query) {
    if (mine.key) mine.error = new Error(`A key of more than ${KEY_HEX_MAX / 2} bytes cannot be watched. Search for it as a prefix.`);
    return;
  }
  const stream = new EventSource(url(address(query)));
  mine.stream = stream;
  let isDrawing = false;
  // Each connection reports its unavailable partitions anew.
  let unavailable = [];
  stream.onopen = () => { unavailable = []; };
  const on = (name, take) => stream.addEventListener(name, (event) => {
    take(JSON.parse(event.data));
    mine.unavailable = unavailable;
    if (name !== "unavailable") mine.isBusy = false;
    if (isDrawing) return;
    isDrawing = true;
    requestAnimationFrame(() => {
      isDrawing = false;
      redraw();
    });
  });
  on("record", (row) => mine.rows.set(hexOf(row), row));
  on("deleted", (row) => mine.rows.set(hexOf(row), null));
  on("unavailable", ({ partitions }) => { unavailable = partitions; });
  on("end", ({ reason }) => {
    stream.close();
    mine.error = new Error(reason);
  });
  stream.onerror = () => {
    // The browser reconnects after a network error, but not after an error status.
    if (stream.readyState !== EventSource.CLOSED) return;
    mine.error = new Error("Live updates have stopped, because the node refused the stream. Select Find to try again.");
    redraw();
  };
}

function pageAt(changes) {
  const query = new URLSearchParams({ tab: "latest" });
  for (const [name, value] of Object.entries(changes)) if (value) query.set(name, value);
  return `${state.path}?${query}`;
}

const NoIndex = ({ topic, allows }) => html`
  <section class="card no-index">
    <h2>This topic has no key index</h2>
    <p>With a key index, you can look up the newest record of each key without reading the topic, and watch it change.</p>
    <p>${allows.changes && html`<button onClick=${() => open("keyIndex", { topic })}>Enable the key index …</button>`}</p>
    <p><${Command} text=${`floe topic alter ${topic.name} --set key.index.enable=true`} /></p>
  </section>`;

export function Latest({ topic, allows }) {
  const mine = state.own.latest;
  if (!mine) return null;
  const setting = topic.settings?.find((row) => row.name === "key.index.enable");
  if (setting?.value.toLowerCase() === "false") {
    mine.lackedIndex = true;
    return html`<${NoIndex} topic=${topic} allows=${allows} />`;
  }
  if (mine.lackedIndex && setting) {
    openLatest();
    return Latest({ topic, allows });
  }
  const prefix = state.query.get("prefix") ?? "";
  const submit = (event) => {
    event.preventDefault();
    const fields = Object.fromEntries(new FormData(event.target));
    // If both fields are filled in, the one that was just changed counts.
    const isKey = fields.key && (fields.key !== mine.key || !fields.prefix);
    go(pageAt(isKey ? { key: fields.key } : { prefix: fields.prefix }), true);
  };
  const rows = [...mine.rows].filter(([, row]) => row);
  const none = mine.key ? "This key has no value." : "No matching key has a value.";
  const live = mine.key ? "updated live" : `${mine.hasUnwatchedKeys ? "some" : "the"} listed keys are updated live`;
  return html`
    <form class="filters card" onSubmit=${submit} key=${state.query.toString()}>
      <label>Key <input name="key" defaultValue=${mine.key ?? ""} placeholder="exact key" autocomplete="off" /></label>
      <label>Key prefix <input name="prefix" defaultValue=${prefix} placeholder="all keys" autocomplete="off" /></label>
      <span class="buttons"><button>Find</button></span>
    </form>
    <div class="title">
      <h2>Newest record of ${mine.key ? "the" : "each"} key <small class="quiet">${!mine.error && live}</small></h2>
      <button disabled=${rows.length === 0} onClick=${() => open("export", { topic: state.params[0], rows: rows.map(([, row]) => row) })}>Export …</button>
    </div>
    ${mine.error && html`<${Refusal} error=${mine.error} />`}
    ${mine.unavailable?.length > 0 && html`<p class="warning" role="status">Values may be outdated, because these partitions are unavailable: ${mine.unavailable.join(", ")}.</p>`}
    ${rows.length > 0
      ? html`<${RecordList} rows=${rows} allows=${allows} />`
      : !mine.error && html`<p class="quiet empty">${mine.isBusy ? "Reading …" : none}</p>`}
    ${mine.next && html`<p class="more"><a href=${pageAt({ prefix, after: mine.next })}>Next keys</a></p>`}`;
}
