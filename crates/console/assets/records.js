// The records of a topic: newest first, from a time or an offset on, searched, or live.

import { ask, count, html } from "./ui.js";
import { go, redraw, state } from "./state.js";
import { Facts, Refusal, bytes, marks, time } from "./parts.js";
import { open } from "./changes.js";

/** A search continues automatically until it has found this many records. */
const ENOUGH = 50;
/** Live records that are kept. */
const LIVE_MAX = 200;

const FILTERS = ["from", "partition", "key", "contains", "everywhere"];

const address = (params) => `/api/v1/topics/${encodeURIComponent(state.params[0])}/records?${params}`;

function parameters() {
  const chosen = FILTERS.filter((name) => state.query.get(name));
  return new URLSearchParams(chosen.map((name) => [name, state.query.get(name)]));
}

const place = (row) => `${row.partition}/${row.offset}`;
const isSearch = () => Boolean(state.query.get("key") || state.query.get("contains"));

/** Called whenever the page or its parameters change. */
export function openRecords() {
  const chosen = parameters().toString();
  const isShown = !state.query.get("tab");
  if (state.own.records?.chosen === chosen && isShown) return;
  closeRecords();
  state.own.records = { chosen, list: [], next: null, looked: 0, isBusy: false, error: null, stream: null, skipped: 0 };
  if (isShown) load();
}

export function closeRecords() {
  const mine = state.own.records;
  if (!mine) return;
  mine.isOver = true;
  mine.stream?.close();
  mine.stream = null;
}

/** Closes the stream while the page is hidden, because browsers allow only six connections per server. */
export function showRecords(isVisible) {
  const mine = state.own.records;
  if (!mine?.isLive) return;
  if (isVisible) listen();
  else {
    mine.stream?.close();
    mine.stream = null;
  }
}

async function load() {
  const mine = state.own.records;
  mine.isBusy = true;
  mine.isStopped = false;
  const wanted = mine.list.length + ENOUGH;
  do {
    const query = parameters();
    if (mine.next) query.set("after", mine.next);
    try {
      const answer = await ask(address(query));
      // Records whose times are not in order may come twice.
      const have = new Set(mine.list.map(place));
      mine.list.push(...answer.records.filter((row) => !have.has(place(row))));
      mine.next = answer.next;
      mine.looked += answer.looked_at;
      mine.reached = answer.reached_ms ?? mine.reached;
      mine.partition = answer.partition;
      mine.error = null;
    } catch (error) {
      mine.error = error;
      break;
    }
    if (mine.isOver) return;
    redraw();
  } while (isSearch() && mine.next && mine.list.length < wanted && !mine.isStopped);
  mine.isBusy = false;
  redraw();
}

function listen() {
  const mine = state.own.records;
  mine.stream?.close();
  const query = parameters();
  query.delete("from");
  const stream = new EventSource(address(query));
  mine.stream = stream;
  let isDrawing = false;
  const soon = () => {
    if (isDrawing) return;
    isDrawing = true;
    requestAnimationFrame(() => {
      isDrawing = false;
      redraw();
    });
  };
  stream.addEventListener("record", (event) => {
    mine.list.unshift(JSON.parse(event.data));
    mine.list.length = Math.min(mine.list.length, LIVE_MAX);
    soon();
  });
  stream.addEventListener("skipped", (event) => {
    mine.skipped = JSON.parse(event.data);
    mine.skippedAt = Date.now();
    soon();
  });
  stream.addEventListener("end", (event) => {
    stream.close();
    mine.isLive = false;
    const { reason } = JSON.parse(event.data);
    mine.error = new Error(reason);
    soon();
  });
}

function toggleLive() {
  const mine = state.own.records;
  mine.isLive = !mine.isLive;
  if (mine.isLive) {
    mine.isStopped = true;
    mine.next = null;
    listen();
  } else {
    mine.stream?.close();
    mine.stream = null;
  }
  redraw();
}

/** Converts a local time such as `2026-12-24T12:03` to the API's position syntax. */
const atTime = (local) => `@${new Date(local).toISOString()}`;
function localTime(from) {
  const date = new Date(from.slice(1));
  if (!from.startsWith("@") || Number.isNaN(date.getTime())) return "";
  return new Date(date.getTime() - date.getTimezoneOffset() * 6e4).toISOString().slice(0, 19);
}

function Form({ topic }) {
  const submit = (event) => {
    event.preventDefault();
    const fields = Object.fromEntries(new FormData(event.target));
    const query = new URLSearchParams();
    const from = fields.time ? atTime(fields.time) : fields.offset;
    for (const [name, value] of Object.entries({ from, partition: fields.partition, key: fields.key, contains: fields.text })) {
      if (value) query.set(name, value);
    }
    const text = query.toString();
    go(state.path + (text ? `?${text}` : ""), true);
  };
  const { query } = state;
  const from = query.get("from") ?? "";
  const mine = state.own.records;
  return html`
    <form class="filters card" onSubmit=${submit} key=${mine.chosen}>
      <label>Key <input name="key" defaultValue=${query.get("key") ?? ""} placeholder="exact key" autocomplete="off" /></label>
      <label>Text <input name="text" defaultValue=${query.get("contains") ?? ""} placeholder="in key, value or headers" autocomplete="off" /></label>
      <label>From time <input name="time" type="datetime-local" step="1" defaultValue=${localTime(from)} /></label>
      <label class="short">or offset <input name="offset" inputmode="numeric" pattern="[0-9]*" defaultValue=${/^\d+$/.test(from) ? from : ""} /></label>
      ${topic.partitions.length > 1 && html`
        <label class="short">Partition
          <select name="partition">
            <option value="">all</option>
            ${topic.partitions.map((row) => html`<option selected=${query.get("partition") === String(row.partition)}>${row.partition}</option>`)}
          </select>
        </label>`}
      <span class="buttons"><button>Find</button>${mine.chosen && html`<a href=${state.path}>newest</a>`}</span>
    </form>`;
}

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

/** A key or value as text, or in hexadecimal if it is not UTF-8. */
const shown = (text, hex) => {
  if (text !== null && text !== undefined) return marks(text);
  return hex === undefined ? null : `0x${hex}`;
};

const length = 160;
const excerpt = (text) => (text.length > length ? `${text.slice(0, length)}…` : text);

export function Record({ row, allows }) {
  const key = shown(row.key, row.key_hex);
  const value = shown(row.value, row.value_hex);
  const one = `/api/v1/topics/${encodeURIComponent(row.topic)}/records/${place(row)}`;
  return html`
    <li>
      <details>
        <summary>
          <time>${time(row.timestamp_ms)}</time>
          <span class="key">${key === null ? html`<span class="quiet">no key</span>` : excerpt(key)}</span>
          <code>${value === null ? html`<i class="quiet">tombstone</i>` : excerpt(value)}</code>
        </summary>
        <${Facts} of=${[
          ["Partition and offset", place(row)],
          ["Timestamp (local time)", time(row.timestamp_ms, true)],
          value === null && ["Value", "null (tombstone)"],
          key !== null && ["Key", key],
          ...row.headers.map((header) => [`Header ${marks(header.key)}`, shown(header.value, header.value_hex) ?? html`<i>null</i>`]),
        ]} />
        ${value !== null && html`<pre tabindex="0">${row.value_hex === undefined ? indented(value) : value}</pre>`}
        ${row.value_bytes && html`<p class="quiet">Showing the first 16 KB of ${bytes(row.value_bytes)}.</p>`}
        <p class="buttons">
          ${value !== null && html`<a href=${`${one}?value`} download>Download the value</a>`}
          ${allows.changes && html`<button onClick=${() => open("again", { row })}>Send again …</button>`}
        </p>
      </details>
    </li>`;
}

function Progress({ mine }) {
  if (!isSearch()) return null;
  const reached = mine.reached ? ` ${state.query.get("from") ? "up" : "back"} to ${time(mine.reached)}` : "";
  const where = mine.partition === null || mine.partition === undefined ? "" : ` in partition ${mine.partition}`;
  const everywhere = new URLSearchParams(state.query);
  everywhere.set("everywhere", "1");
  const isOnePartition = state.query.get("key") && !state.query.get("partition") && !state.query.get("everywhere") && where;
  return html`
    <p class="quiet" aria-live="polite">
      Scanned ${count(mine.looked)} records${where}${reached}.
      ${mine.isBusy && html` <button class="plain" onClick=${() => { mine.isStopped = true; }}>Stop</button>`}
      ${!mine.isBusy && isOnePartition && html` Producers based on librdkafka may have written this key to another partition: <a href=${`${state.path}?${everywhere}`}>search all partitions</a>.`}
    </p>`;
}

export function Records({ topic, allows }) {
  const mine = state.own.records;
  if (!mine) return null;
  const skipped = mine.isLive && mine.skipped && Date.now() - mine.skippedAt < 1500 ? `${count(mine.skipped)} more in the last second not shown` : "";
  const none = isSearch() ? "No matching records." : state.query.get("from") ? "There are no records after this position yet." : "This topic is empty.";
  return html`
    <${Form} topic=${topic} />
    <div class="title">
      <h2>${mine.isLive ? "Live" : state.query.get("from") ? "Oldest first" : "Newest first"} <small class="quiet">${skipped}</small></h2>
      <button aria-pressed=${mine.isLive ? "true" : "false"} onClick=${toggleLive}>${mine.isLive ? "Stop" : "Watch live"}</button>
    </div>
    <${Progress} mine=${mine} />
    ${mine.error && html`<${Refusal} error=${mine.error} />`}
    ${mine.list.length > 0
      ? html`<ul class="records card">${mine.list.map((row) => html`<${Record} key=${place(row)} row=${row} allows=${allows} />`)}</ul>`
      : !mine.error && html`<p class="quiet empty">${mine.isBusy ? "Reading …" : mine.isLive ? "Waiting for records …" : none}</p>`}
    ${mine.next && !mine.isLive && html`<p class="more"><button disabled=${mine.isBusy} onClick=${load}>${mine.isBusy ? "Reading …" : "Show more"}</button></p>`}`;
}
