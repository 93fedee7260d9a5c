// The list of topics, and the page of one topic with its records, partitions, groups and settings.

import { ask, count, html } from "./ui.js";
import { go, redraw, state } from "./state.js";
import { Chart, Facts, Table, known, marks, name, rate, topicLink } from "./parts.js";
import { GROUP_COLUMNS, TOPIC_COLUMNS } from "./cluster.js";
import { open } from "./changes.js";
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
export function List({ kind, sorts, columns, rowKey, empty, children }) {
  const { document, own } = state;
  const rows = [...document[kind], ...(own.more ?? [])];
  const seen = new Set();
  const unique = rows.filter((row) => !seen.has(rowKey(row)) && seen.add(rowKey(row)));
  const next = own.more ? own.next : document.next;
  const search = (event) => {
    own.more = null;
    go(withQuery({ search: event.target.value }), true);
  };
  const more = async () => {
    const query = new URLSearchParams(state.query);
    query.set("after", next);
    const page = await ask(`/api/v1/${kind}?${query}`).catch(() => null);
    if (!page) return;
    own.more = [...(own.more ?? []), ...page[kind]];
    own.next = page.next;
    redraw();
  };
  const sorted = state.query.get("sort") ?? sorts[0][0];
  return html`
    <div class="tools">
      <input type="search" aria-label=${`Search ${kind}`} placeholder=${`Search ${count(document.total)} ${kind}`} value=${state.query.get("search") ?? ""} onInput=${search} />
      <div class="choices" role="group" aria-label="Order">
        ${sorts.map(([sort, title]) => html`<a href=${withQuery({ sort: sort === sorts[0][0] ? "" : sort })} aria-current=${sort === sorted ? "true" : null}>${title}</a>`)}
      </div>
      ${children}
    </div>
    <section class="card"><${Table} id=${kind} columns=${columns} rows=${unique} rowKey=${rowKey} empty=${empty} /></section>
    ${next && html`<p class="more"><button onClick=${more}>Show more</button> <span class="quiet">${count(unique.length)} of ${count(document.total)}</span></p>`}`;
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
      { title: "Partitions", number: true, wide: 1, cell: (row) => count(row.partitions) },
      { title: "Replicas", number: true, wide: 2, cell: (row) => row.replication },
    ];
    return html`
      <h1>Topics</h1>
      <${List} kind="topics" columns=${columns} rowKey=${(row) => row.topic_id} empty="No matching topics."
        sorts=${[["name", "by name"], ["rate", "by rate"], ["partitions", "by partitions"]]}>
        ${document.allows.changes && html`<button onClick=${() => open("create")}>New topic …</button>`}
      <//>`;
  },
};

const TABS = [["", "Records"], ["latest", "Latest values"], ["partitions", "Partitions"], ["groups", "Groups"], ["settings", "Settings"]];

const PARTITION_COLUMNS = [
  { title: "Partition", cell: (row) => row.partition },
  { title: "Leader", cell: (row) => (row.leader === null ? html`<span class="bad"><i aria-hidden="true">■</i> none</span>` : html`<a href=${`/nodes/${row.leader}`}>node ${row.leader}</a>`) },
  {
    title: "Replicas", wide: 1,
    cell: (row) => row.replicas.map((id, place) => {
      const isAlive = row.alive_replicas.includes(id);
      return html`${place > 0 && ", "}<span class=${isAlive ? "" : "bad"}>${id}${isAlive ? "" : " (out of sync)"}</span>`;
    }),
  },
  { title: "Start offset", number: true, wide: 1, cell: (row) => known(row.log_start_offset) },
  { title: "End offset", number: true, cell: (row) => known(row.high_watermark) },
];

const Partitions = ({ topic }) => html`
  <section class="card"><${Table} id="partitions" columns=${PARTITION_COLUMNS} rows=${topic.partitions} rowKey=${(row) => row.partition} /></section>`;

const Groups = ({ groups }) => html`
  <section class="card"><${Table} id="readers" columns=${GROUP_COLUMNS} rows=${groups} rowKey=${(row) => row.group} empty="No consumer group reads this topic." /></section>`;

function Settings({ topic, allows }) {
  const settings = Object.entries(topic.configs);
  return html`
    <section class="card">
      ${settings.length === 0 ? html`<p class="quiet">All settings have their default values. To list the defaults, run <code>floe topic create --help</code>.</p>`
        : html`<${Table} id="settings" rows=${settings} rowKey=${([key]) => key} columns=${[
          { title: "Overridden setting", cell: ([key]) => key },
          { title: "Value", cell: ([, value]) => marks(value) },
        ]} />`}
      ${allows.changes && html`
        <p class="buttons">
          <button onClick=${() => open("settings", { topic })}>Change a setting …</button>
          <button onClick=${() => open("partitions", { topic })}>Add partitions …</button>
          <button onClick=${() => open("trim", { topic })}>Delete old records …</button>
          <button class="danger" onClick=${() => open("deleteTopic", { topic, document: state.document })}>Delete the topic …</button>
        </p>`}
    </section>`;
}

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
    const { topic, groups, allows } = document;
    const tab = tabOf();
    const tabs = TABS.filter(([key]) => (key !== "" && key !== "latest") || allows.records);
    return html`
      <div class="title">
        <h1>${name(topic.name)}</h1>
        ${allows.changes && html`<button onClick=${() => open("produce", { topic })}>Send a record …</button>`}
      </div>
      <div class="overview">
        <${Facts} of=${[
          ["Records", known(document.records)],
          ["Partitions", count(topic.partitions.length)],
          ["Replication factor", topic.replication],
          ["Groups", count(groups.length)],
        ]} />
        <${Chart} points=${document.history} value=${rate(document.records_per_s)} label="Produce rate" />
      </div>
      <nav class="tabs" aria-label="About this topic">
        ${tabs.map(([key, title]) => html`<a href=${topicLink(params[0]) + (key ? `?tab=${key}` : "")} aria-current=${key === tab ? "page" : null}>${title}</a>`)}
      </nav>
      ${tab === "" && html`<${Records} topic=${topic} allows=${allows} />`}
      ${tab === "latest" && html`<${Latest} allows=${allows} />`}
      ${tab === "partitions" && html`<${Partitions} topic=${topic} />`}
      ${tab === "groups" && html`<${Groups} groups=${groups} />`}
      ${tab === "settings" && html`<${Settings} topic=${topic} allows=${allows} />`}
      ${!allows.records && html`<p class="quiet">Viewing records is disabled on this node. Set http.records to true to enable it.</p>`}`;
  },
};
