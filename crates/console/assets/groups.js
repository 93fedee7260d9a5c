// The list of consumer groups and the page of one group.

import { count, html } from "./ui.js";
import { state } from "./state.js";
import { Facts, Pace, Table, known, marks, name, nodeLink, span, topicLink } from "./parts.js";
import { Chart, Ranges } from "./chart.js";
import { GROUP_COLUMNS } from "./cluster.js";
import { List } from "./topics.js";
import { open } from "./changes.js";
import { RecordList, place } from "./record.js";

export const groups = {
  title: () => "Groups",
  source: (_, query) => {
    const kept = ["search", "sort"].filter((key) => query.get(key)).map((key) => [key, query.get(key)]);
    return `/api/v1/groups?${new URLSearchParams(kept)}`;
  },
  view({ document }) {
    if (!document) return null;
    const columns = [...GROUP_COLUMNS, { title: "Members", number: true, wide: 1, cell: (row) => count(row.members) }];
    return html`
      <h1>Consumer groups</h1>
      <${List} kind="groups" columns=${columns} rowKey=${(row) => row.group} empty="No matching groups."
        sorts=${[["lag", "by lag"], ["name", "by name"]]} />`;
  },
};

const late = (row) => (row.lag === 0 ? "–" : row.lag_ms === null ? known(null) : span(row.lag_ms));
const heldBack = (row) =>
  row.held_back_at === undefined ? "" : html` <span class="quiet">(open transaction at offset ${count(row.held_back_at)})</span>`;
const deleted = (row) =>
  row.deleted_before === undefined ? "" : html`<br /><small class="quiet">deleted before ${count(row.deleted_before)}</small>`;

const COLUMNS = [
  { title: "Partition", cell: (row) => html`<a href=${topicLink(row.topic)}>${row.topic}</a> ${row.partition}` },
  { title: "Time lag", number: true, cell: late },
  { title: "Lag", number: true, cell: (row) => (row.beyond_end ? html`<span class="bad">beyond the end</span>` : html`${known(row.lag)}${heldBack(row)}`) },
  { title: "Committed offset", number: true, wide: 1, cell: (row) => html`${row.committed_offset === null ? html`<span class="quiet">none yet</span>` : count(row.committed_offset)}${deleted(row)}` },
  { title: "End offset", number: true, wide: 1, cell: (row) => known(row.end_offset) },
  { title: "Assigned to", wide: 2, cell: (row) => (row.member_id ? html`<span class="member">${marks(row.member_id)}</span>` : html`<span class="quiet">unassigned</span>`) },
];

const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;

/** What `floe doctor` says about the group, and the records at which its consumers are stuck. */
function Advice({ document: { advice = [], blocking_records: records = [], allows } }) {
  if (advice.length === 0) return null;
  return html`
    <section class="card" id="advice">
      <h2>Advice</h2>
      ${advice.map((row, index) => html`
        <p>${marks(sentence(row.what))}</p>
        ${advice[index + 1]?.finding !== row.finding && html`<p class="quiet">${sentence(row.advice)}</p>`}`)}
    </section>
    ${records.length > 0 && html`
      <section id="blocking">
        <h2>Blocking records</h2>
        <${RecordList} rows=${records.map((row) => [`${row.topic}/${place(row)}`, row])} allows=${{ ...allows, changes: false }} />
      </section>`}`;
}

export const group = {
  title: (_, query) => query.get("name") || "Group",
  source: (_, query) => `/api/v1/group?name=${encodeURIComponent(query.get("name") ?? "")}`,
  view({ document, query }) {
    if (!document) return null;
    const { group, behind, allows } = document;
    const title = name(query.get("name") ?? "");
    const pace = behind && html`<${Pace} behind=${behind} />`;
    if (!group) return html`<h1>${title} <small>${pace}</small></h1><p class="card">${marks(behind.unknown)}</p>`;
    return html`
      <div class="title">
        <h1>${title} <small>${pace}</small></h1>
        ${allows.changes && html`
          <span class="buttons">
            <button onClick=${() => open("seek", { group })}>Reset offsets …</button>
            <button class="danger" onClick=${() => open("deleteGroup", { group })}>Delete …</button>
          </span>`}
      </div>
      <div class="overview">
        <${Facts} of=${[
          ["Time lag", late(group)],
          ["Members", `${count(group.members.length)} (${group.phase})`],
          ["Coordinator", html`<a href=${nodeLink(group.coordinator)}>node ${group.coordinator}</a>`],
        ]} />
        <${Chart} points=${document.history} value=${known(group.lag)} label="Lag in records"><${Ranges} /><//>
      </div>
      <${Advice} document=${document} />
      <section class="card">
        <h2>Partitions</h2>
        <${Table} id="lags" columns=${COLUMNS} rows=${group.partitions} rowKey=${(row) => `${row.topic}/${row.partition}`}
          empty="The group has no committed offsets and no assigned partitions." />
      </section>
      ${group.members.length > 0 && html`
        <section class="card">
          <h2>Members</h2>
          <${Table} id="members" rows=${group.members} rowKey=${(row) => row.member_id} columns=${[
            { title: "Member", cell: (row) => html`<span class="member">${marks(row.instance_id ?? row.member_id)}</span>` },
            { title: "Host", cell: (row) => document.member_hosts?.[row.member_id] ?? known(null) },
            { title: "Topics", wide: 1, cell: (row) => row.topics.map((topic, place) => html`${place > 0 && ", "}<a href=${topicLink(topic)}>${topic}</a>`) },
            { title: "Partitions", number: true, cell: (row) => count(row.partitions) },
          ]} />
        </section>`}`;
  },
};
