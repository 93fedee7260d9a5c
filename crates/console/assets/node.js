// The page of one node, with its traffic, partitions and effective settings.

import { count, html } from "./ui.js";
import { redraw, state } from "./state.js";
import { Facts, Table, bytes, marks, nodeLink, size, topicLink } from "./parts.js";
import { Traffic } from "./chart.js";
import { Meter, isPredictable, outage, stateOf } from "./nodes.js";
import { List, PARTITION_COLUMNS, withCode } from "./topics.js";

const TABS = [["", "Overview"], ["partitions", "Partitions"], ["settings", "Settings"]];
const tabOf = () => TABS.find(([key]) => key === state.query.get("tab"))?.[0] ?? "";

const HOSTED_COLUMNS = [
  { title: "Topic", cell: (row) => html`<a href=${topicLink(row.name)}>${row.name}</a>` },
  { title: "Replicas", number: true, cell: (row) => count(row.replicas) },
  { title: "Leader of", number: true, wide: 1, cell: (row) => count(row.leaders) },
  { title: "Size on this node", number: true, cell: (row) => size(row.size_bytes) },
];

const Hidden = ({ node }) => node.hidden_replicas > 0 && html`
  <p class="quiet">The list omits ${count(node.hidden_replicas)} ${node.hidden_replicas === 1 ? "partition" : "partitions"} of topics that you may not describe.</p>`;

function Overview({ cluster, document }) {
  const { node, stopped, topics, topics_total, traffic } = document;
  return html`
    <${Facts} of=${[
      ["Leader of", `${count(node.leaders)} partitions`],
      ["Replica of", `${count(node.replicas)} partitions`],
      ["Disk", html`<${Meter} node=${node} label=${node.disk_size_bytes ? `of ${bytes(node.disk_size_bytes)}` : ""} />`],
      ["Memory", bytes(node.rss_bytes)],
      ["Written since startup", bytes(node.bytes_written)],
      ["Native listener", node.client_addr],
      node.kafka_addr && ["Kafka listener", node.kafka_addr],
      node.rack && ["Rack", marks(node.rack)],
      node.build && ["Build", marks(node.build)],
    ]} />
    <${Traffic} traffic=${traffic} />
    <section class="card">
      <h2>If this node fails now</h2>
      ${node.without_leader > 0 && html`<p class="bad">${outage(node)} already.</p>`}
      ${!node.alive ? html`<p class="quiet">The node is already unreachable.</p>`
        : node.stopped_without === 0 && node.hidden_replicas > 0 ? html`<p class="quiet">The effect is unknown, because you may not describe all topics on this node.</p>`
        : node.stopped_without === 0 && !isPredictable(cluster, node) ? node.without_leader === 0 && html`<p class="quiet">The effect is unknown while the cluster has errors or nodes that were not checked.</p>`
        : node.stopped_without === 0 ? html`<p>All partitions stay available. The other nodes take over leadership within a second.</p>`
        : html`
          <p>${node.hidden_replicas > 0 && "At least "}${count(node.stopped_without)} of its partitions ${node.stopped_without === 1 ? "loses its" : "lose their"} quorum, and cannot be written or read until the node returns.</p>
          <ul class="names">${stopped.map((one) => html`<li><a href=${topicLink(one.topic)}>${one.topic}</a> ${one.partition}</li>`)}</ul>
          ${node.stopped_without > stopped.length && html`<p class="quiet">and ${count(node.stopped_without - stopped.length)} more</p>`}`}
    </section>
    <section class="card">
      <h2>Topics on this node</h2>
      <${Table} id="hosted" columns=${HOSTED_COLUMNS} rows=${topics} rowKey=${(row) => row.name}
        empty=${node.hidden_replicas > 0 ? "There are no topics that you may describe." : "This node has no replicas of a topic."} />
      <${Hidden} node=${node} />
      ${topics_total > topics.length && html`<p class="quiet">These are the ${count(topics.length)} largest of ${count(topics_total)} topics.</p>`}
    </section>`;
}

function Partitions({ node }) {
  const role = (row) => {
    if (row.leader === node.id) return html`<b>leader</b>`;
    return row.alive_replicas.includes(node.id) ? "follower" : html`<span class="bad">out of sync</span>`;
  };
  const ofTopic = (title, wide) => ({ ...PARTITION_COLUMNS.find((column) => column.title === title), wide });
  const columns = [
    { title: "Partition", cell: (row) => html`<a href=${topicLink(row.topic)}>${row.topic}</a> ${row.partition}` },
    { title: "Role", cell: (row) => html`<span class="words">${role(row)}</span>` },
    ofTopic("Leader", 1),
    ofTopic("Replicas", 2),
    ofTopic("End offset", 1),
    { title: "Size on this node", number: true, cell: (row) => size(row.size_bytes) },
  ];
  return html`
    <${List} kind="partitions" path=${`nodes/${node.id}/partitions`} columns=${columns} rowKey=${(row) => `${row.topic}/${row.partition}`}
      empty="No matching partitions." />
    <${Hidden} node=${node} />`;
}

const SETTING_COLUMNS = [
  { title: "Setting", cell: (row) => html`${row.name}<br /><small class="quiet wide-1">${withCode(row.description)}</small>` },
  { title: "Value", cell: (row) => (row.value === "" ? html`<i class="quiet">empty</i>` : marks(row.value)) },
  { title: "Source", cell: (row) => (row.is_default ? html`<span class="quiet">default</span>` : marks(row.source)) },
];

function Settings({ settings }) {
  const { own } = state;
  const search = (event) => {
    own.search = event.target.value;
    redraw();
  };
  // The descriptions contain Kafka's names for the settings.
  const isFound = (row) => `${row.name} ${row.value} ${row.description}`.toLowerCase().includes((own.search ?? "").toLowerCase());
  const rows = settings.filter(isFound).sort((a, b) => a.is_default - b.is_default);
  return html`
    <div class="tools"><input type="search" aria-label="Search settings" placeholder="Search settings" value=${own.search ?? ""} onInput=${search} /></div>
    <section class="card settings of-node">
      <${Table} id="node-settings" rows=${rows} rowKey=${(row) => row.name} columns=${SETTING_COLUMNS} empty="No matching settings." />
    </section>`;
}

export const node = {
  title: ([id]) => `Node ${id}`,
  source([id], query) {
    const tab = tabOf();
    const search = tab === "partitions" ? `?search=${encodeURIComponent(query.get("search") ?? "")}` : "";
    return `/api/v1/nodes/${encodeURIComponent(id)}${tab && `/${tab}`}${search}`;
  },
  get changesRarely() {
    return tabOf() === "settings";
  },
  open() {
    state.own.more = null;
  },
  // The heading comes from the cluster's document, so that the tabs remain when the settings cannot be read.
  view({ cluster, document, params }) {
    const node = cluster?.nodes.find((one) => one.id === Number(params[0]));
    if (!node) return null;
    const tab = tabOf();
    return html`
      <h1>Node ${node.id} <small>${stateOf(node)}</small></h1>
      <nav class="tabs" aria-label="About this node">
        ${TABS.map(([key, title]) => html`<a href=${nodeLink(node.id) + (key ? `?tab=${key}` : "")} aria-current=${key === tab ? "page" : null}>${title}</a>`)}
      </nav>
      ${tab === "" && document?.node && html`<${Overview} cluster=${cluster} document=${document} />`}
      ${tab === "partitions" && document?.partitions && html`<${Partitions} node=${node} />`}
      ${tab === "settings" && document?.settings && html`<${Settings} settings=${document.settings} />`}`;
  },
};
