// The cluster overview: what needs attention, the traffic, the busiest groups, queues and topics, and the nodes.

import { ask, count, html, url } from "./ui.js";
import { redraw } from "./state.js";
import { Command, Pace, Table, groupLink, known, marks, name, rate, size, span, topicLink } from "./parts.js";
import { Traffic } from "./chart.js";
import { Nodes } from "./nodes.js";
import { OVERVIEW_COLUMNS, Unchecked, queueName } from "./queues.js";

/** The number of queues in the table, and of groups and queues each in the list of what needs attention. */
const QUEUES_SHOWN = 10;
const TROUBLES_SHOWN = 3;
/** Each queue costs several requests in the cluster, so they are loaded less often than the rest of the page. */
const QUEUES_AGE_MAX_MS = 10_000;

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
      ${findings.map((one) => html`<p><i aria-hidden="true" class=${one.severity === "error" ? "bad" : "warning"}>${one.severity === "error" ? "■" : "▲"}</i>${marks(one.what)}</p>`)}
      <p class="quiet">${marks(advice)}${command && html`: <${Command} text=${command} />`}</p>
    </li>`;
}

const isInTrouble = (row) => row.members > 0 && !row.unused && ["stands_still", "falls_behind"].includes(row.pace);

function groupTrouble(row) {
  const lag = row.lag === null ? "" : `, with a lag of ${count(row.lag)}`;
  return html`The group ${GROUP_COLUMNS[0].cell(row)} is ${row.pace === "stands_still" ? "stalled" : "falling behind"}${lag}.`;
}

const QUEUE_TROUBLES = {
  unavailable: (row) => (row.unknown ? "an unavailable coordinator" : "an unavailable partition"),
  no_consumer: (row) => `a lag of ${count(row.lag)} and no consumer`,
  dead_letters: ({ pending_dead_letters: letters }) => `${count(letters)} dead ${letters === 1 ? "letter" : "letters"}`,
};

const queueTrouble = (row) => html`The queue ${queueName(row)} has ${row.attention.map((trouble) => QUEUE_TROUBLES[trouble](row)).join(", and ")}.`;

const Troubles = ({ of, path, noun }) => of.length > 0 && html`
  <li>
    ${of.slice(0, TROUBLES_SHOWN).map((what) => html`<p><i aria-hidden="true" class="warning">▲</i>${what}</p>`)}
    ${of.length > TROUBLES_SHOWN && html`<p class="quiet">Further <a href=${url(path)}>${noun}</a> need attention too.</p>`}
  </li>`;

function Attention({ cluster, queues }) {
  const { findings } = cluster.diagnosis;
  const ofGroups = cluster.groups.filter(isInTrouble).map(groupTrouble);
  const ofQueues = queues.filter((row) => row.attention.length > 0).map(queueTrouble);
  if (findings.length + ofGroups.length + ofQueues.length === 0 && !cluster.backup_warning) return null;

  return html`
    <section class="card attention">
      <h2>Needs attention</h2>
      <ul class="findings">
        ${byRemedy(findings).map((group) => html`<${Problem} findings=${group} />`)}
        <${Troubles} of=${ofGroups} path="/groups" noun="groups" />
        <${Troubles} of=${ofQueues} path="/queues?sort=attention" noun="queues" />
        ${cluster.backup_warning && html`
          <li>
            <p><i aria-hidden="true" class="warning">▲</i>${marks(cluster.backup_warning)}</p>
            <p class="quiet">If you need those records, set remote.storage.enable=true on the topics. See the <a href=${url("/backups")}>backups</a>.</p>
          </li>`}
      </ul>
    </section>`;
}

/** Runs beside the page's refresh, so that an unreachable coordinator does not delay the health summary. */
async function loadQueues(own) {
  if (own.isLoading || Date.now() - own.loadedAt < QUEUES_AGE_MAX_MS) return;

  own.isLoading = true;
  const first = (sort, limit) => ask(`/api/v1/queues?sort=${sort}&limit=${limit}`, { signal: AbortSignal.timeout(3 * QUEUES_AGE_MAX_MS) });
  const [byLag, troubled] = await Promise.allSettled([first("lag", QUEUES_SHOWN), first("attention", TROUBLES_SHOWN + 1)]);
  Object.assign(own, { page: byLag.value, troubled: troubled.value?.queues, error: byLag.reason ?? troubled.reason, loadedAt: Date.now(), isLoading: false });
  redraw();
}

const All = ({ path, total, shown }) => html`<a href=${url(path)}>${total > shown ? `all ${count(total)}` : "all"}</a>`;

function Queues({ page, error, isRestricted }) {
  const { queues = [], total = 0 } = page ?? {};
  const none = isRestricted ? "There are no queues that you may describe." : "There are no queues yet.";
  return html`
    <section class="card first-queues">
      <div class="title"><h2>Queues by lag</h2><${All} path="/queues" total=${total} shown=${QUEUES_SHOWN} /></div>
      <${Table} id="first-queues" columns=${OVERVIEW_COLUMNS} rows=${queues} rowKey=${(row) => row.queue}
        empty=${error ? `The queues could not be listed: ${marks(error.message)}` : page ? none : "…"} />
      <${Unchecked} page=${page} />
    </section>`;
}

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
  view({ cluster, document, error, own }) {
    if (!cluster) return error ? null : html`<p class="quiet">…</p>`;
    loadQueues(own);

    const isRestricted = document?.traffic === null || cluster.nodes.some((node) => node.hidden_replicas > 0);
    return html`
      <h1 class="hidden">Overview</h1>
      <${Attention} cluster=${cluster} queues=${own.troubled ?? []} />
      ${document?.traffic && html`<${Traffic} traffic=${document.traffic} />`}
      <div class="halves">
        <div class="stack">
          <section class="card">
            <div class="title"><h2>Consumer groups by lag</h2><${All} path="/groups" total=${cluster.groups_total} shown=${cluster.groups.length} /></div>
            <${Table} id="first-groups" columns=${GROUP_COLUMNS} rows=${cluster.groups} rowKey=${(row) => row.group}
              empty=${cluster.groups_missing ? "No consumer groups could be listed." : isRestricted ? "There are no consumer groups that you may describe." : "There are no consumer groups yet."} />
          </section>
          <${Queues} page=${own.page} error=${own.error} isRestricted=${isRestricted} />
        </div>
        <section class="card">
          <div class="title"><h2>Topics by produce rate</h2><${All} path="/topics" total=${cluster.status.topics} shown=${cluster.topics.length} /></div>
          <${Table} id="first-topics" columns=${TOPIC_COLUMNS} rows=${cluster.topics} rowKey=${(row) => row.topic_id}
            empty=${isRestricted ? "There are no topics that you may describe." : html`There are no topics yet. Try this: <${Command} text="echo hello | floe produce greetings" />`} />
        </section>
      </div>
      <${Nodes} cluster=${cluster} />
      ${document?.traffic === null && html`<${Traffic} traffic=${null} />`}`;
  },
};
