// The newest record of each key of a topic. The listed keys are watched, so their values stay current.

import { ask, html } from "./ui.js";
import { go, redraw, state } from "./state.js";
import { Refusal } from "./parts.js";
import { Record } from "./records.js";

const PAGE_KEYS = 50;
/** The limits of a stream: the length of its address, and of one key in hexadecimal. */
const QUERY_LENGTH_MAX = 12000;
const KEY_HEX_MAX = 2048;

const address = (params) => `/api/v1/topics/${encodeURIComponent(state.params[0])}/latest?${params}`;

/** Identifies a key, whether or not it is text. */
const hexOf = (row) => row.key_hex ?? [...new TextEncoder().encode(row.key)].map((byte) => byte.toString(16).padStart(2, "0")).join("");

/** Called whenever the page or its parameters change. */
export function openLatest() {
  const isShown = state.query.get("tab") === "latest";
  const chosen = state.query.toString();
  if (isShown && state.own.latest?.chosen === chosen) return;
  closeLatest();
  state.own.latest = isShown ? { chosen, rows: new Map(), next: null, isBusy: true, error: null, stream: null } : null;
  if (isShown) load(state.own.latest);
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
  }
  if (!query) return;
  const stream = new EventSource(address(query));
  mine.stream = stream;
  let isDrawing = false;
  const on = (name, take) => stream.addEventListener(name, (event) => {
    take(JSON.parse(event.data));
    if (isDrawing) return;
    isDrawing = true;
    requestAnimationFrame(() => {
      isDrawing = false;
      redraw();
    });
  });
  on("record", (row) => mine.rows.set(hexOf(row), row));
  on("deleted", (row) => mine.rows.set(hexOf(row), null));
  on("end", ({ reason }) => {
    stream.close();
    mine.error = new Error(reason);
  });
}

function pageAt(changes) {
  const query = new URLSearchParams({ tab: "latest" });
  for (const [name, value] of Object.entries(changes)) if (value) query.set(name, value);
  return `${state.path}?${query}`;
}

export function Latest({ allows }) {
  const mine = state.own.latest;
  if (!mine) return null;
  const prefix = state.query.get("prefix") ?? "";
  const submit = (event) => {
    event.preventDefault();
    go(pageAt({ prefix: new FormData(event.target).get("prefix") }), true);
  };
  const rows = [...mine.rows].filter(([, row]) => row);
  return html`
    <form class="filters card" onSubmit=${submit} key=${mine.chosen}>
      <label>Key prefix <input name="prefix" defaultValue=${prefix} placeholder="all keys" autocomplete="off" /></label>
      <span class="buttons"><button>Find</button></span>
    </form>
    <div class="title"><h2>Newest record of each key <small class="quiet">updated live</small></h2></div>
    ${mine.error && html`<${Refusal} error=${mine.error} />`}
    ${rows.length > 0
      ? html`<ul class="records card">${rows.map(([hex, row]) => html`<${Record} key=${hex} row=${row} allows=${allows} />`)}</ul>`
      : !mine.error && html`<p class="quiet empty">${mine.isBusy ? "Reading …" : "No matching key has a value."}</p>`}
    ${mine.next && html`<p class="more"><a href=${pageAt({ prefix, after: mine.next })}>Next keys</a></p>`}`;
}
