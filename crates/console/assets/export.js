// The dialog that saves records as a JSON Lines or CSV file.
//
// The file is assembled in the browser from pages of the API, so an export costs a node no more than browsing does.
// A record that the API truncated is requested again in full.
//
// Invariant: the records of a partition are saved in offset order, so an import restores the newest value of each key.

import { ask, count, html } from "./ui.js";
import { redraw, state } from "./state.js";
import { CSV_HEADER, csvLine, decodedLine, jsonLine } from "./formats.js";

/** The limits of one export. */
const RECORDS_MAX = 100_000;
const CHARACTERS_MAX = 100e6;
const PAGE_RECORDS = 500;

const FILES = {
  jsonl: { title: "JSON Lines (exact)", type: "application/x-ndjson", header: "", line: jsonLine },
  decoded: { title: "JSON Lines (with decoded keys and values)", extension: "jsonl", type: "application/x-ndjson", header: "", line: decodedLine },
  csv: { title: "CSV (for spreadsheets)", type: "text/csv", header: CSV_HEADER, line: csvLine },
};

const pathOf = (topic) => `/api/v1/topics/${encodeURIComponent(topic)}/records`;

/** The value of a topic setting, or undefined if the user may not read it. */
const setting = ({ settings }, name) => settings?.find((one) => one.name === name)?.value;

/** Reads the first page again, oldest first, because compaction replaces records with ones that are newer than the list. */
async function restarted(context) {
  const query = new URLSearchParams(context.query);
  if ((query.get("from") ?? "end") === "end") query.set("from", "start");
  query.set("past_compaction", "1");
  const { records: rows, next } = await ask(`${pathOf(context.topic)}?${query}`);
  return { ...context, query, rows, next };
}

/** A warning if a tombstone may have expired after the older value of its key was read. */
function tombstoneWarning(context, tookMs) {
  const limit = setting(context, "delete.retention.ms");
  if (limit === undefined) return ` If the topic is compacted and its delete.retention.ms is below ${count(tookMs)}, the file may contain deleted keys.`;
  return tookMs < Number(limit) ? "" : " The file may contain deleted keys, because the export took longer than the topic's delete.retention.ms.";
}

/** Yields the listed records, and then those of the following pages if `next` is set. Stops when `isWanted` turns false. */
async function* records({ topic, rows, query, next }, isWanted) {
  const path = pathOf(topic);
  // Records whose timestamps are out of order can appear on two pages.
  const seen = new Set();
  for (;;) {
    for (const row of rows) {
      const place = `${row.partition}/${row.offset}`;
      if (seen.has(place) || !isWanted()) continue;
      seen.add(place);
      const isCut = row.truncated || row.key_schema?.truncated || row.value_schema?.truncated;
      yield isCut ? await ask(`${path}/${place}?decode=1`) : row;
    }
    if (!next || !isWanted()) return;
    const following = new URLSearchParams(query);
    following.set("limit", PAGE_RECORDS);
    following.set("after", next);
    ({ records: rows, next } = await ask(`${path}?${following}`));
    redraw();
  }
}

/** Interleaves the partitions by timestamp. Within a partition, offsets decide, because timestamps can be out of order. */
function oldestFirst(lines) {
  const stacks = new Map(lines.map(({ partition }) => [partition, []]));
  for (const line of [...lines].sort((a, b) => b.offset - a.offset)) stacks.get(line.partition).push(line.text);
  return [...lines].sort((a, b) => a.timestamp_ms - b.timestamp_ms).map(({ partition }) => stacks.get(partition).pop());
}

function save(name, type, parts) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(parts, { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** The context has `topic` and `rows`, and `settings`, `query` and `next` if more records match than are listed. */
export const exportDialog = {
  title: ({ topic }) => `Export records of ${topic}`,
  button: "Export",
  view: ({ rows, next, exported }) => html`
    <label>Format <select name="format">${Object.entries(FILES).map(([format, { title }]) => html`<option value=${format}>${title}</option>`)}</select></label>
    <label>Records
      <select name="scope">
        <option value="listed">those that are listed (${count(rows.length)})</option>
        ${next && html`<option value="all">all that match, up to ${count(RECORDS_MAX)}</option>`}
      </select>
    </label>
    <p class="quiet">Records are saved oldest first. In a CSV file, an apostrophe is inserted before text that a spreadsheet could run as a formula.</p>
    ${state.dialog.isBusy && html`<p role="status">Records read so far: ${count(exported ?? 0)}</p>`}`,
  async send({ format, scope }, context) {
    const { type, header, line, extension = format } = FILES[format];
    const dialog = state.dialog;
    const isWanted = () => state.dialog === dialog;
    const lines = [];
    let [characters, isCut] = [0, false];
    const began = Date.now();
    const racesCompaction = scope === "all" && (setting(context, "cleanup.policy")?.includes("compact") ?? true);
    const source = racesCompaction ? await restarted(context) : { ...context, next: scope === "all" ? context.next : null };
    for await (const row of records(source, isWanted)) {
      isCut = lines.length >= RECORDS_MAX || characters >= CHARACTERS_MAX;
      if (isCut) break;
      lines.push({ partition: row.partition, offset: row.offset, timestamp_ms: row.timestamp_ms, text: line(row) });
      characters += lines.at(-1).text.length;
      context.exported = lines.length;
    }
    if (!isWanted()) return null;
    save(`${context.topic}.${extension}`, type, [header, oldestFirst(lines).join("")]);
    const saved = `Records saved: ${count(lines.length)}.${racesCompaction ? tombstoneWarning(context, Date.now() - began) : ""}`;
    return isCut ? `${saved} The export is incomplete, because it reached its size limit. Use floe consume to read more.` : saved;
  },
};
