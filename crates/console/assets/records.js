// The records of a topic: newest first, from a time or an offset on, searched, or live.

import { ask, count, html, url } from "./ui.js";
import { redraw, state } from "./state.js";
import { Refusal, time } from "./parts.js";
import { open } from "./changes.js";
import { Filters, isSearch, parameters } from "./filters.js";
import { RecordList, place } from "./record.js";

/** A search continues automatically until it has found this many records. */
const ENOUGH = 50;
/** Live records that are kept. */
const LIVE_MAX = 200;

const address = (params) => `/api/v1/topics/${encodeURIComponent(state.params[0])}/records?${params}`;

/** Whether a page of the API can be empty although later ones are not. */
const isScan = (mine) => isSearch() || mine.misdated.length > 0;

/** Called whenever the page or its parameters change. */
export function openRecords() {
  const chosen = state.query.toString();
  const isShown = !state.query.get("tab");
  if (state.own.records?.chosen === chosen && isShown) return;
  closeRecords();
  state.own.records = { chosen, list: [], next: null, looked: 0, unreadable: 0, misdated: [], isBusy: false, error: null, stream: null, skipped: 0 };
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
    try {
      const query = parameters();
      if (mine.next) query.set("after", mine.next);
      const answer = await ask(address(query));
      // The live stream may have delivered some of these records already.
      const have = new Set(mine.list.map(place));
      mine.list.push(...answer.records.filter((row) => !have.has(place(row))));
      mine.next = mine.isLive ? null : answer.next;
      mine.looked += answer.looked_at;
      mine.unreadable += answer.unreadable ?? 0;
      mine.misdated = answer.misdated_partitions ?? [];
      mine.reached = answer.reached_ms ?? mine.reached;
      mine.partitions = answer.partitions;
      mine.isHeldBack = answer.held_back;
      mine.error = null;
    } catch (error) {
      mine.error = error;
      break;
    }
    if (mine.isOver) return;
    redraw();
  } while (isScan(mine) && mine.next && mine.list.length < wanted && !mine.isStopped);
  mine.isBusy = false;
  redraw();
}

function listen() {
  const mine = state.own.records;
  mine.stream?.close();
  const query = parameters();
  query.delete("from");
  query.delete("until");
  const stream = new EventSource(url(address(query)));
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

function Progress({ mine }) {
  if (!isScan(mine) || mine.error) return null;
  const reached = mine.reached && mine.next ? ` ${state.query.get("from") ? "up" : "back"} to ${time(mine.reached)}` : "";
  const { partitions } = mine;
  const where = partitions ? ` in ${partitions.length === 1 ? "partition" : "partitions"} ${partitions.join(", ")}` : "";
  return html`
    <p class="quiet" aria-live="polite">
      Scanned ${count(mine.looked)} records${where}${reached}.
      ${mine.unreadable > 0 && ` Of those, ${count(mine.unreadable)} were skipped, because their values are neither JSON nor decoded.`}
      ${mine.misdated.length > 0 && " Some timestamps are out of order, so all later records are scanned too."}
      ${mine.isBusy && html` <button class="plain" onClick=${() => { mine.isStopped = true; }}>Stop</button>`}
      ${partitions && !state.query.get("partition") && " This topic has too many partitions to search them all. These are the ones that the default partitioners of common clients choose for the key."}
    </p>`;
}

/** The text that replaces an empty list. */
function emptiness(mine) {
  if (mine.isBusy) return "Reading …";
  if (mine.isLive) return "Waiting for records …";
  if (mine.next) return "No records have been found yet.";
  if (isSearch()) return "No matching records.";
  if (state.query.get("until")) return "There are no records in this range.";
  if (state.query.get("from")) return "There are no records after this position yet.";
  return state.query.get("partition") ? "This partition has no readable records." : "This topic has no readable records.";
}

export function Records({ topic, allows }) {
  const mine = state.own.records;
  if (!mine) return null;
  const skipped = mine.isLive && mine.skipped && Date.now() - mine.skippedAt < 1500 ? `${count(mine.skipped)} more in the last second not shown` : "";
  const startExport = () => open("export", { topic: topic.name, settings: topic.settings, rows: [...mine.list], query: parameters(), next: mine.next });
  return html`
    <${Filters} topic=${topic} />
    <div class="title">
      <h2>${mine.isLive ? "Live" : state.query.get("from") ? "Oldest first" : "Newest first"} <small class="quiet">${skipped}</small></h2>
      <span class="buttons">
        <button disabled=${mine.list.length === 0} onClick=${startExport}>Export …</button>
        <button aria-pressed=${mine.isLive ? "true" : "false"} disabled=${!mine.isLive && (mine.error?.code === "invalid" || Boolean(state.query.get("until")))} onClick=${toggleLive}>${mine.isLive ? "Stop" : "Watch live"}</button>
      </span>
    </div>
    <${Progress} mine=${mine} />
    ${mine.error && html`<${Refusal} error=${mine.error} />`}
    ${["unavailable", "timed_out"].includes(mine.error?.code) && !state.query.get("partition")
      && html`<p class="quiet">If only some partitions are unavailable, select another partition under More filters.</p>`}
    ${mine.isHeldBack && !mine.isLive && html`<p class="quiet">Records behind an open transaction are not listed or exported until it ends.</p>`}
    ${mine.list.length > 0
      ? html`<${RecordList} rows=${mine.list.map((row) => [place(row), row])} allows=${allows} />`
      : !mine.error && html`<p class="quiet empty">${emptiness(mine)}</p>`}
    ${mine.next && !mine.isLive && html`<p class="more"><button disabled=${mine.isBusy} onClick=${load}>${mine.isBusy ? "Reading …" : "Show more"}</button></p>`}`;
}
