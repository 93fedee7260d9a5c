// The nodes on the overview, grouped by rack, and the parts that a node's own page shares with them.

import { count, html } from "./ui.js";
import { state } from "./state.js";
import { isTeamView, marks, nodeLink, span } from "./parts.js";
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
  if (node.store === null && !isTeamView(state.cluster)) return html`<span class="warning"><i aria-hidden="true">▲</i> running, not checked</span>`;
  return html`<span class="good"><i aria-hidden="true">●</i> running</span>`;
};

/** Whether a node's failure is known to be harmless, given that none of its partitions would lose its quorum. */
export const isPredictable = (cluster, node) =>
  node.store !== null && node.hidden_replicas === 0 && cluster.summary.state !== "bad" && cluster.diagnosis.unknown.length === 0;

export const outage = (node) => `${count(node.without_leader)} of its partitions ${node.without_leader === 1 ? "is" : "are"} unavailable`;

/** What is or would be unavailable without a node. The summary already says if no failure matters. */
function Loss({ node }) {
  if (node.without_leader > 0) return html`<p class="bad">${outage(node)}</p>`;
  if (!node.alive || node.stopped_without === 0) return null;
  return html`<p class="warning">${node.hidden_replicas > 0 && "at least "}${count(node.stopped_without)} ${node.stopped_without === 1 ? "partition becomes" : "partitions become"} unavailable if it fails</p>`;
}

const Node = ({ node }) => html`
  <li class="node">
    <a href=${nodeLink(node.id)}>Node ${node.id}</a> ${stateOf(node)}
    <p class="quiet">leads ${count(node.leaders)} of ${count(node.replicas)}</p>
    ${node.disk_size_bytes > 0 && html`<p class="quiet disk"><${Meter} node=${node} label="of disk used" /></p>`}
    <${Loss} node=${node} />
  </li>`;

function Verdict({ of: { alive, may_fail, what } }) {
  const isGood = alive && may_fail;
  return html`<p class="verdict"><i aria-hidden="true" class=${isGood ? "good" : "warning"}>${isGood ? "●" : "▲"}</i> ${marks(what)}</p>`;
}

function Rack({ title, nodes, verdict }) {
  const running = nodes.filter((node) => node.alive).length;
  return html`
    <section class="card rack">
      ${title && html`<div class="title"><h3>${title}</h3><span class=${running < nodes.length ? "bad" : "quiet"}>${running} of ${nodes.length} running</span></div>`}
      ${verdict && html`<${Verdict} of=${verdict} />`}
      <ul class="nodes">${nodes.map((node) => html`<${Node} key=${node.id} node=${node} />`)}</ul>
    </section>`;
}

export function Nodes({ cluster }) {
  const { nodes, allows, diagnosis } = cluster;
  const racks = [...new Set(nodes.map((node) => node.rack ?? ""))].sort((a, b) => (a === "") - (b === "") || a.localeCompare(b, "en", { numeric: true }));
  const mayElect = allows.changes && nodes.length > 1 && !isTeamView(cluster);
  const titleOf = (rack) => (rack ? `Rack ${marks(rack)}` : racks.length > 1 && "No rack");

  return html`
    <section>
      <div class="title"><h2>Nodes</h2>${mayElect && html`<button class="plain" onClick=${() => open("leaders")}>Elect preferred leaders …</button>`}</div>
      <div class="racks">
        ${racks.map((rack) => html`
          <${Rack} key=${rack} title=${titleOf(rack)} nodes=${nodes.filter((node) => (node.rack ?? "") === rack)} verdict=${diagnosis.racks?.find((one) => one.rack === rack)} />`)}
      </div>
    </section>`;
}
