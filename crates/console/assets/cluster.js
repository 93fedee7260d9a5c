// The cluster overview.

import { count, html, url } from "./ui.js";
import { Command, Pace, Table, groupLink, known, marks, name, nodeLink, rate, size, span, topicLink } from "./parts.js";
import { Traffic } from "./chart.js";
import { open } from "./changes.js";

/** A node's disk usage. A disk counts as full before it reaches 100 %, so the meter explains that. */
export function Meter({ node, label, unknown = "unknown" }) {
  if (!node.disk_size_bytes) return html`<span class="quiet">${unknown}</span>`;
  const part = 1 - node.disk_free_bytes / node.disk_size_bytes;
  const isFull = node.store === "full";
  const full = Math.round(part * 100);
  return html`<span class="meter ${part > 0.8 || isFull ? "warning" : ""}"><i aria-hidden="true"><b style=${{ width: `${full}%` }} /></i> ${full} % ${label}${isFull && full < 100 && ", the rest is reserved"}</span>`;
}

export const stateOf = (node) => {
  if (!node.alive) return html`<span class="bad"><i aria-hidden="true">■</i> ${node.silent_ms ? `unreachable for ${span(node.silent_ms)}` : "unreachable"}</span>`;
  if (node.store === "full") return html`<span class="bad"><i aria-hidden="true">■</i> disk full</span>`;
  if (node.store === "failed") return html`<span class="bad"><i aria-hidden="true">■</i> disk failed</span>`;
  if (node.store === null) return html`<span class="warning"><i aria-hidden="true">▲</i> running, not checked</span>`;
  return html`<span class="good"><i aria-hidden="true">●</i> running</span>`;
};

/** Whether a node's failure is known to be harmless, given that none of its partitions would lose its quorum. */
export const isPredictable = (cluster, node) =>
  node.store !== null && node.hidden_replicas === 0 && cluster.summary.state !== "bad" && cluster.diagnosis.unknown.length === 0;

export const outage = (node) => `${count(node.without_leader)} of its partitions ${node.without_leader === 1 ? "is" : "are"} unavailable`;

const loss = (cluster, node) => {
  if (node.without_leader > 0) return html`<span class="bad">${outage(node)}</span>`;
  if (!node.alive || (node.stopped_without === 0 && !isPredictable(cluster, node))) return null;
  if (node.stopped_without === 0) return html`<span class="quiet">all partitions stay available if it fails</span>`;
  return html`<span class="warning">${node.hidden_replicas > 0 && "at least "}${count(node.stopped_without)} ${node.stopped_without === 1 ? "partition becomes" : "partitions become"} unavailable if it fails</span>`;
};

const NodeCard = ({ cluster, node }) => html`
  <li class="card node">
    <h3><a href=${nodeLink(node.id)}>Node ${node.id}</a> ${stateOf(node)}</h3>
    <p>leads ${count(node.leaders)} of ${count(node.replicas)} partitions${node.rack ? `, rack ${marks(node.rack)}` : ""}</p>
    <p>${html`<${Meter} node=${node} label="of disk used" unknown="disk usage unknown" />`}</p>
    <p>${loss(cluster, node)}</p>
  </li>`;

/** Groups the findings that have the same remedy. Those that ask to start the same nodes differ only in further hints. */
function byRemedy(findings) {
  const groups = new Map();
  for (const one of findings) {
    const remedy = one.advice.match(/^start nodes? [^;]+/)?.[0] ?? `${one.advice} ${one.command}`;
    groups.set(remedy, [...(groups.get(remedy) ?? []), one]);
  }
  return [...groups.values()];
}

function Problem({ findings }) {
  const { advice, command } = findings.reduce((fullest, one) => (one.advice.length > fullest.advice.length ? one : fullest));
  return html`
    <li>
      ${findings.map((one) => html`<p><i aria-hidden="true" class=${one.severity === "error" ? "bad" : "warning"}>${one.severity === "error" ? "■" : "▲"}</i> ${marks(one.what)}</p>`)}
      <p class="quiet">${marks(advice)}${command && html`: <${Command} text=${command} />`}</p>
    </li>`;
}

const Findings = ({ findings }) => findings.length > 0 && html`
  <ul class="findings card">${byRemedy(findings).map((group) => html`<${Problem} findings=${group} />`)}</ul>`;

function Rack({ rack }) {
  const isGood = rack.alive && rack.may_fail;
  return html`<li><i aria-hidden="true" class=${isGood ? "good" : "warning"}>${isGood ? "●" : "▲"}</i> ${marks(rack.what)}</li>`;
}

const Racks = ({ racks }) => racks?.length > 0 && html`
  <section class="card">
    <div class="title"><h2>Racks</h2></div>
    <ul class="findings">${racks.map((rack) => html`<${Rack} key=${rack.rack} rack=${rack} />`)}</ul>
  </section>`;

/** The columns of a group list, shared with the groups page. */
export const GROUP_COLUMNS = [
  { title: "Group", cell: (row) => html`<a href=${groupLink(row.group)}>${name(row.group)}</a>` },
  { title: "State", cell: (row) => html`<${Pace} behind=${row} />` },
  { title: "Time lag", number: true, cell: (row) => (row.lag === 0 ? "–" : row.lag_ms === null ? known(null) : span(row.lag_ms)) },
  { title: "Lag", number: true, wide: 1, cell: (row) => known(row.lag) },
];

/** Above this size, a topic without records still holds deleted ones. Below it, it may hold only bookkeeping. */
const EMPTY_BYTES_MAX = 100_000;

/** A topic's size. Deleted records count until their segment is removed. */
export const topicSize = ({ size_bytes }, records) =>
  html`${size(size_bytes)}${records === 0 && size_bytes > EMPTY_BYTES_MAX && html`<br /><small class="quiet">of deleted records</small>`}`;

/** The columns of topics. */
export const TOPIC_COLUMNS = [
  {
    title: "Topic",
    cell: (row) => html`<a href=${topicLink(row.name)}>${name(row.name)}</a>${row.without_leader > 0 && html` <span class="bad">${row.without_leader} without leader</span>`}`,
  },
  { title: "Produce rate", number: true, cell: (row) => rate(row.records_per_s) },
  { title: "Size", number: true, cell: (row) => topicSize(row, row.records) },
];

export const cluster = {
  title: () => "Cluster",
  source: () => "/api/v1/traffic",
  view({ cluster, document, error }) {
    if (!cluster) return error ? null : html`<p class="quiet">…</p>`;
    const isUneven = cluster.allows.changes && cluster.nodes.length > 1;
    const isRestricted = document?.traffic === null || cluster.nodes.some((node) => node.hidden_replicas > 0);
    return html`
      <${Findings} findings=${cluster.diagnosis.findings} />
      <section>
        <div class="title"><h1>Nodes</h1>${!isRestricted && html`<a href=${url("/backups")}>Backups</a><a href=${url("/mirrors")}>Mirrors</a>`}${isUneven && html`<button class="plain" onClick=${() => open("leaders")}>Elect preferred leaders …</button>`}</div>
        <ul class="nodes">${cluster.nodes.map((node) => html`<${NodeCard} key=${node.id} cluster=${cluster} node=${node} />`)}</ul>
      </section>
      <${Racks} racks=${cluster.diagnosis.racks} />
      <div class="halves">
        <section class="card">
          <div class="title"><h2>Consumer groups by lag</h2><a href=${url("/groups")}>${cluster.groups_total > cluster.groups.length ? `all ${count(cluster.groups_total)}` : "all"}</a></div>
          ${cluster.groups_missing && html`<p class="warning">This list of groups may be incomplete: ${cluster.groups_missing}</p>`}
          <${Table} id="first-groups" columns=${GROUP_COLUMNS} rows=${cluster.groups} rowKey=${(row) => row.group}
            empty=${cluster.groups_missing ? "No consumer groups could be listed." : isRestricted ? "There are no consumer groups that you may describe." : "There are no consumer groups yet."} />
        </section>
        <section class="card">
          <div class="title"><h2>Topics by produce rate</h2><a href=${url("/topics")}>${cluster.status.topics > cluster.topics.length ? `all ${count(cluster.status.topics)}` : "all"}</a></div>
          <${Table} id="first-topics" columns=${TOPIC_COLUMNS} rows=${cluster.topics} rowKey=${(row) => row.topic_id}
            empty=${isRestricted ? "There are no topics that you may describe." : html`There are no topics yet. Try this: <${Command} text="echo hello | floe produce greetings" />`} />
        </section>
      </div>
      ${document && html`<${Traffic} traffic=${document.traffic} />`}`;
  },
};
