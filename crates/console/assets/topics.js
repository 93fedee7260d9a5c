// The list of topics, and the page of one topic with its records, partitions, groups and settings.

import { ask, count, html, url } from "./ui.js";
import { go, redraw, state } from "./state.js";
import { Facts, Table, bytes, known, marks, name, nodeLink, rate, size, span, topicLink } from "./parts.js";
import { Chart, Ranges } from "./chart.js";
import { GROUP_COLUMNS, TOPIC_COLUMNS, topicSize } from "./cluster.js";
import { open } from "./changes.js";
import { READER_COLUMNS, queueLinks } from "./queues.js";
import { Records, closeRecords, openRecords, showRecords } from "./records.js";
import { Latest, closeLatest, openLatest, showLatest } from "./latest.js";

/** The address of this page with other parameters. */
export function withQuery(changes) {
  const query = new URLSearchParams(state.query);
  for (const [key, value] of Object.entries(changes)) {
    if (value) query.set(key, value);
    else query.delete(key);
  }
  const text = query.toString();
  return state.path + (text ? `?${text}` : "");
}

/** A list that the node searches, sorts and cuts into pages. */
export function List({ kind, noun = kind, path = kind, sorts = [], columns, rowKey, empty, children }) {
  const { document, own } = state;
  const rows = [...document[kind], ...(own.more ?? [])];
  const seen = new Set();
  const unique = rows.filter((row) => !seen.has(rowKey(row)) && seen.add(rowKey(row)));
  const next = own.more ? own.next : document.next;
  const sorted = state.query.get("sort") ?? sorts[0]?.[0];
  const search = (event) => {
    own.more = null;
    go(withQuery({ search: event.target.value }), true);
  };
  // Only the first page is refreshed, so a row that leaves it is missing until the others are loaded again.
  const hasGap = !next && document.next && unique.length < document.total;
  const more = async () => {
    const query = new URLSearchParams(state.query);
    if (sorted) query.set("sort", sorted);
    const loaded = hasGap ? [] : [...(own.more ?? [])];
    let after = next ?? document.next;
    do {
      query.set("after", after);
      const page = await ask(`/api/v1/${path}?${query}`).catch(() => null);
      if (!page) return;
      loaded.push(...page[kind]);
      after = page.next;
    } while (hasGap && after);

    Object.assign(own, { more: loaded, next: after });
    redraw();
  };
  return html`
    <div class="tools">
      <input type="search" aria-label=${`Search ${noun}`} placeholder=${document.total > 1 ? `Search ${count(document.total)} ${noun}` : `Search ${noun}`} value=${state.query.get("search") ?? ""} onInput=${search} />
      ${sorts.length > 0 && html`
        <div class="choices" role="group" aria-label="Order">
          ${sorts.map(([sort, title]) => html`<a href=${withQuery({ sort: sort === sorts[0][0] ? "" : sort })} onClick=${() => { own.more = null; }} aria-current=${sort === sorted ? "true" : null}>${title}</a>`)}
        </div>`}
      ${children}
    </div>
    <section class="card"><${Table} id=${kind} columns=${columns} rows=${unique} rowKey=${rowKey} empty=${empty} /></section>
    ${(next || hasGap) && html`<p class="more"><button onClick=${more}>Show more</button> <span class="quiet">${count(unique.length)} of ${count(document.total)}</span></p>`}`;
}

const query = (search, names) => {
  const kept = names.filter((key) => search.get(key)).map((key) => [key, search.get(key)]);
  return new URLSearchParams(kept).toString();
};

export const topics = {
  title: () => "Topics",
  source: (_, search) => `/api/v1/topics?${query(search, ["search", "sort"])}`,
  view({ document }) {
    if (!document) return null;
    const columns = [
      ...TOPIC_COLUMNS,
      { title: "Records", number: true, wide: 1, cell: (row) => html`${row.compacted && row.records > 0 && html`<span class="quiet">at most </span>`}${known(row.records)}` },
      { title: "Partitions", number: true, wide: 1, cell: (row) => count(row.partitions) },
      { title: "Replicas", number: true, wide: 2, cell: (row) => row.replication },
    ];
    return html`
      <h1>Topics</h1>
      <${List} kind="topics" columns=${columns} rowKey=${(row) => row.topic_id} empty="No matching topics."
        sorts=${[["name", "by name"], ["rate", "by rate"], ["size", "by size"], ["partitions", "by partitions"]]}>
        <a href=${url("/topic-defaults")}>Defaults</a>
        ${document.allows.changes && html`<button onClick=${() => open("create")}>New topic …</button>`}
      <//>`;
  },
};

const TABS = [["", "Records"], ["latest", "Latest values"], ["partitions", "Partitions"], ["groups", "Groups and queues"], ["settings", "Settings"]];

export const PARTITION_COLUMNS = [
  { title: "Partition", cell: (row) => row.partition },
  { title: "Leader", cell: (row) => (row.leader === null ? html`<span class="bad"><i aria-hidden="true">■</i> none</span>` : html`<a href=${nodeLink(row.leader)}>node ${row.leader}</a>`) },
  {
    title: "Replicas", wide: 1,
    cell: (row) => row.replicas.map((id, place) => {
      const isAlive = row.alive_replicas.includes(id);
      return html`${place > 0 && ", "}<span class=${isAlive ? "" : "bad"}>${id}${isAlive ? "" : " (out of sync)"}</span>`;
    }),
  },
  { title: "Start offset", number: true, wide: 1, cell: (row) => known(row.log_start_offset) },
  { title: "End offset", number: true, cell: (row) => known(row.high_watermark) },
  { title: "Size", number: true, cell: (row) => size(row.size_bytes) },
];

const Partitions = ({ topic }) => html`
  <section class="card"><${Table} id="partitions" columns=${PARTITION_COLUMNS} rows=${topic.partitions} rowKey=${(row) => row.partition} /></section>`;

const Groups = ({ groups, queues }) => html`
  ${queues?.length > 0 && html`<section class="card"><${Table} id="queues" columns=${READER_COLUMNS} rows=${queues} rowKey=${(row) => row.queue} /></section>`}
  ${(groups.length > 0 || !queues?.length) && html`
    <section class="card"><${Table} id="readers" columns=${GROUP_COLUMNS} rows=${groups} rowKey=${(row) => row.group} empty="No consumer group reads this topic." /></section>`}`;

const TIME_UNITS = [[864e5, "d"], [36e5, "h"], [6e4, "m"], [1e3, "s"]];
const SIZE_UNITS = [[2 ** 40, " TiB"], [2 ** 30, " GiB"], [2 ** 20, " MiB"], [2 ** 10, " KiB"]];

/** A setting's value in a readable unit, or null if it needs none. An exact value is written as the settings accept it. */
function readable({ name, value }) {
  const number = Number(value);
  const [isTime, isSize] = [name.endsWith(".ms"), name.endsWith(".bytes")];
  if (!isTime && !isSize) return null;
  if (number >= 2 ** 62 || (number === -1 && name.includes("retention"))) return "unlimited";
  if (!(number >= 1000)) return null;
  const exact = (isTime ? TIME_UNITS : SIZE_UNITS).find(([unit]) => number % unit === 0 && number / unit < 10_000);
  return exact ? `${number / exact[0]}${exact[1]}` : `≈ ${isTime ? span(number) : bytes(number)}`;
}

/** Shows the parts of a Markdown text that are in backticks as code, and its links as plain text. */
export const withCode = (text) => text.replace(/\[([^\]]+)\]\([^)]+\)/g, "$1").split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

const SETTING_COLUMNS = [
  { title: "Setting", cell: (row) => html`${row.name}${row.description && html`<br /><small class="quiet wide-1">${withCode(row.description)}</small>`}` },
  { title: "Value", cell: (row) => html`${marks(row.value)}${readable(row) && html` <span class="quiet">(${readable(row)})</span>`}` },
  { title: "Source", cell: (row) => html`${row.is_default ? html`<span class="quiet words">default</span>` : html`<b class="words">topic</b>`}${row.has_effect === false && html`<span class="quiet">, no effect</span>`}` },
];

const DEFAULT_COLUMNS = [
  ...SETTING_COLUMNS.slice(0, 2),
  { title: "Source", cell: (row) => html`${row.is_set ? html`<b>cluster</b>` : html`<span class="quiet">default</span>`}${!row.has_effect && html`<span class="quiet">, no effect</span>`}` },
];

export const topicDefaults = {
  title: () => "Topic defaults",
  source: () => "/api/v1/topic-defaults",
  view({ document }) {
    if (!document) return null;
    const rows = document.defaults.filter((row) => row.is_set || row.has_effect).sort((a, b) => b.is_set - a.is_set);
    return html`
      <h1>Topic defaults</h1>
      <p class="quiet">A default applies to every topic without a value of its own, including existing topics.</p>
      <section class="card settings">
        ${document.allows.changes && html`<p class="buttons"><button onClick=${() => open("defaults", { rows })}>Change a default …</button></p>`}
        <${Table} id="defaults" rows=${rows} rowKey=${(row) => row.name} columns=${DEFAULT_COLUMNS} />
      </section>`;
  },
};

function Settings({ topic, allows }) {
  const settings = topic.settings ?? Object.entries(topic.configs).map(([name, value]) => ({ name, value, is_default: false }));
  const importance = (row) => (!row.is_default ? 0 : row.has_effect ? 1 : 2);
  const rows = [...settings].sort((a, b) => importance(a) - importance(b));
  return html`
    <section class="card settings">
      ${allows.changes && html`
        <p class="buttons">
          <button onClick=${() => open("settings", { topic })}>Change a setting …</button>
          <button onClick=${() => open("partitions", { topic })}>Add partitions …</button>
          <button onClick=${() => open("trim", { topic, isCompacted: isCompacted(topic) })}>Delete old records …</button>
          <button class="danger" onClick=${() => open("deleteTopic", { topic, document: state.document })}>Delete the topic …</button>
        </p>`}
      ${!topic.settings && html`<p class="warning">The effective settings are not available. Reading them requires the DescribeConfigs permission on the topic, and nodes of the current release.</p>`}
      ${rows.length > 0 && html`<${Table} id="settings" rows=${rows} rowKey=${(row) => row.name} columns=${SETTING_COLUMNS} />`}
    </section>`;
}

/** The record count is derived from offsets, so it includes the records that compaction has removed. */
const isCompacted = (topic) => (topic.configs["cleanup.policy"] ?? "").includes("compact");

const tabOf = () => {
  const tab = state.query.get("tab") ?? "";
  if (tab === "" && state.document && !state.document.allows.records) return "partitions";
  return tab;
};

export const topic = {
  title: ([topic]) => topic,
  source: ([topic]) => `/api/v1/topics/${encodeURIComponent(topic)}`,
  open() {
    openRecords();
    openLatest();
  },
  close() {
    closeRecords();
    closeLatest();
  },
  visible(isVisible) {
    showRecords(isVisible);
    showLatest(isVisible);
  },
  view({ document, params }) {
    if (!document) return null;
    const { topic, groups, queues, allows } = document;
    const hasDeadLetters = document.dead_letter_queues?.length > 0;
    const tab = tabOf();
    const estimated = document.estimated_history ?? [];
    const rates = [...document.history, ...estimated].sort(([a], [b]) => a - b);
    const tabs = TABS.filter(([key]) => (key !== "" && key !== "latest") || allows.records);
    return html`
      <div class="title">
        <h1>${name(topic.name)}</h1>
        ${allows.changes && html`<button onClick=${() => open("produce", { topic })}>Send a record …</button>`}
      </div>
      <div class=${tab === "" || tab === "latest" ? "overview secondary" : "overview"}>
        <${Facts} of=${[
          [isCompacted(topic) ? "Records before compaction" : "Records", known(document.records)],
          ["Size", topicSize(topic, document.records)],
          topic.replication > 1 && ["Size of all replicas", size(topic.disk_bytes)],
          ["Partitions", count(topic.partitions.length)],
          ["Replication factor", topic.replication],
          ["Groups", count(groups.length)],
          (!hasDeadLetters || queues?.length > 0) && ["Queues", known(queues?.length)],
          hasDeadLetters && ["Dead letters of", queueLinks(document.dead_letter_queues)],
        ]} />
        <${Chart} points=${rates} value=${rate(document.records_per_s)} label=${`Produced records per second${estimated.length > 0 ? " (earlier values estimated)" : ""}`}><${Ranges} /><//>
      </div>
      <nav class="tabs" aria-label="About this topic">
        ${tabs.map(([key, title]) => html`<a href=${topicLink(params[0]) + (key ? `?tab=${key}` : "")} aria-current=${key === tab ? "page" : null}>${title}</a>`)}
      </nav>
      ${tab === "" && html`<${Records} topic=${topic} allows=${allows} />`}
      ${tab === "latest" && html`<${Latest} topic=${topic} allows=${allows} />`}
      ${tab === "partitions" && html`<${Partitions} topic=${topic} />`}
      ${tab === "groups" && html`<${Groups} groups=${groups} queues=${queues} />`}
      ${tab === "settings" && html`<${Settings} topic=${topic} allows=${allows} />`}
      ${!allows.records && html`<p class="quiet">Viewing records is disabled on this node. Set http.records to true to enable it.</p>`}`;
  },
};
