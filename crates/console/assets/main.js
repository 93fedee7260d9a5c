// The frame around every page: navigation, the search field, and the cluster's health summary.

import { ROOT, ask, html, render, url } from "./ui.js";
import { go, redraw, start, state } from "./state.js";
import { Refusal, Sentence, groupLink, isTeamView, marks, name, queueLink, span, topicLink } from "./parts.js";
import { Dialog } from "./changes.js";
import { cluster } from "./cluster.js";
import { topic, topicDefaults, topics } from "./topics.js";

/** Stands in for a page that loads separately, which keeps every page small, and becomes that page when it is first opened. */
const lazy = (exported, load) => ({
  title: () => "Loading",
  view: () => html`<p class="quiet">…</p>`,
  async open() {
    const page = await load().then((module) => module[exported], () => notLoaded);
    Object.assign(this, { open: null }, page);
    if (state.page === this) go(location.href, true);
  },
});

const notLoaded = {
  title: () => "Not loaded",
  view: () => html`<${Refusal} error=${{ message: "This page could not be loaded. The node may be unreachable or have been upgraded. Reload the page." }} />`,
};

const node = lazy("node", () => import("./node.js"));
const groups = lazy("groups", () => import("./groups.js"));
const group = lazy("group", () => import("./groups.js"));
const queues = lazy("queues", () => import("./queue.js"));
const queue = lazy("queue", () => import("./queue.js"));
const acls = lazy("acls", () => import("./security.js"));
const quotas = lazy("quotas", () => import("./security.js"));
const users = lazy("users", () => import("./security.js"));
const transactions = lazy("transactions", () => import("./transactions.js"));
const backups = lazy("backups", () => import("./backups.js"));
const mirrors = lazy("mirrors", () => import("./mirrors.js"));
const schema = lazy("schema", () => import("./schemas.js"));
const schemas = lazy("schemas", () => import("./schemas.js"));

const missing = {
  title: () => "Not found",
  view: () => html`<h1>Page not found</h1><p><a href=${url("/")}>Go to the cluster overview</a></p>`,
};

const PAGES = [
  [/^\/$/, cluster],
  [/^\/nodes\/([^/]+)$/, node],
  [/^\/topics$/, topics],
  [/^\/topics\/([^/]+)$/, topic],
  [/^\/topic-defaults$/, topicDefaults],
  [/^\/groups$/, groups],
  [/^\/group$/, group],
  [/^\/transactions$/, transactions],
  [/^\/queues$/, queues],
  [/^\/queue$/, queue],
  [/^\/schemas$/, schemas],
  [/^\/schema$/, schema],
  [/^\/backups$/, backups],
  [/^\/mirrors$/, mirrors],
  [/^\/users$/, users],
  [/^\/acls$/, acls],
  [/^\/quotas$/, quotas],
];

function find(path) {
  for (const [pattern, page] of PAGES) {
    const match = path.match(pattern);
    if (match) return { page, params: match.slice(1).map(decodeURIComponent) };
  }
  return { page: missing, params: [] };
}

const NAVIGATION = [
  ["/", "Cluster", [cluster, node]],
  ["/topics", "Topics", [topics, topic, topicDefaults]],
  ["/groups", "Groups", [groups, group]],
  ["/queues", "Queues", [queues, queue]],
  ["/schemas", "Schemas", [schemas, schema]],
  ["/transactions", "Transactions", [transactions]],
];

/** These pages require Describe on the cluster. */
const OPERATOR_NAVIGATION = [
  ["/backups", "Backups", [backups]],
  ["/mirrors", "Mirrors", [mirrors]],
  ["/users", "Security", [users, acls, quotas]],
];

const User = ({ user }) => html`<p class="user quiet">${user ? html`Signed in as <b>${marks(user)}</b>` : "Not signed in"}</p>`;

function Header() {
  const { cluster } = state;
  const links = isTeamView(cluster) ? NAVIGATION : [...NAVIGATION, ...OPERATOR_NAVIGATION];
  return html`
    <header>
      <a class="brand" href=${url("/")}><${Logo} />Floe ${cluster && html`<span class="cluster-name">${marks(cluster.status.name)}</span>`}</a>
      <${SearchField} />
      ${cluster && html`<${User} user=${cluster.user} />`}
      <nav>${links.map(([href, title, pages]) => html`<a href=${url(href)} aria-current=${pages.includes(state.page) ? "page" : null}>${title}</a>`)}</nav>
    </header>`;
}

const Logo = () => html`
  <svg class="logo" viewBox="0 0 32 32" aria-hidden="true"><path d="M4 19 11 7l6 6 4.5-3.500L28 19z" /><path class="water" d="M4 24.500h24" /></svg>`;

const SEARCHED = [
  { list: "topics", kind: "topic", field: "name", link: topicLink },
  { list: "groups", kind: "group", field: "group", link: groupLink },
  { list: "queues", kind: "queue", field: "queue", link: queueLink },
];

let searchTurn = 0;

function search(event) {
  const text = event.target.value.trim();
  const mine = ++searchTurn;
  if (text === "") return endSearch();

  // Each kind appears as soon as it is found, because describing queues can take seconds.
  const lists = SEARCHED.map(() => null);
  SEARCHED.forEach(async ({ list, kind, field, link }, index) => {
    const page = await ask(`/api/v1/${list}?limit=6&search=${encodeURIComponent(text)}`).catch(() => ({}));
    lists[index] = (page[list] ?? []).map((row) => ({ kind, label: row[field], href: link(row[field]) }));

    const found = lists.flatMap((rows) => rows ?? []);
    if (mine !== searchTurn || (found.length === 0 && lists.includes(null))) return;
    state.found = found;
    redraw();
  });
}

/** Closes the list of matches, and drops the responses that are still on their way. */
function endSearch() {
  searchTurn += 1;
  // Removing a focused match calls this function again, and drawing within a drawing would freeze the page.
  if (!state.found) return;

  state.found = null;
  redraw();
}

function SearchField() {
  const submit = (event) => {
    event.preventDefault();
    const first = state.found?.[0];
    if (first) {
      event.target.reset();
      endSearch();
      go(first.href);
    }
  };
  const leave = (event) => {
    if (!event.currentTarget.contains(event.relatedTarget)) endSearch();
  };
  return html`
    <form class="search" role="search" onSubmit=${submit} onFocusOut=${leave}>
      <input id="search" type="search" placeholder="Find a topic, group or queue" aria-label="Find a topic, group or queue" autocomplete="off" onInput=${search} />
      ${state.found && html`
        <ul class="card">
          ${state.found.length === 0 && html`<li class="quiet">No matches</li>`}
          ${state.found.map((one) => html`<li><a href=${one.href} onClick=${endSearch}>${name(one.label)} <span class="quiet">${one.kind}</span></a></li>`)}
        </ul>`}
    </form>`;
}

/** Shown while this node is unreachable: the age of the displayed data, and links to the other nodes. */
function Lost() {
  if (!state.lostSince) return null;
  const others = (state.cluster?.nodes ?? []).filter((one) => one.http_addr && one.id !== state.cluster.answered_by);
  const age = state.answeredAt ? `The data shown is ${span(Date.now() - state.answeredAt)} old.` : "";
  const here = state.path.slice(ROOT.length) + location.search;
  return html`
    <div class="lost card" role="alert">
      <p>This node is unreachable. ${age}</p>
      ${others.length > 0 && html`<p>Open this page on ${others.map((one) => html` <a href=${`${location.protocol}//${one.http_addr}${here}`}>node ${one.id}</a>`)}</p>`}
    </div>`;
}

/** How many subjects a line of the warning names. */
const GAPS_NAMED = 5;

/** Names what the page's document could not ask. */
function Incomplete({ gaps }) {
  if (!gaps?.length) return null;

  const line = (similar) => {
    const [{ kind, reason }] = similar;
    const total = similar.reduce((sum, gap) => sum + (gap.unnamed ?? 1), 0);
    const names = similar.slice(0, GAPS_NAMED).flatMap((gap) => gap.name ?? []).join(", ");
    const more = total > GAPS_NAMED ? ` and ${total - GAPS_NAMED} more` : "";
    return html`<li>${marks(`${kind}${total > 1 ? "s" : ""} ${names}`.trim())}${more}: ${reason}</li>`;
  };
  const groups = Map.groupBy(gaps, (gap) => `${gap.kind}: ${gap.reason}`);
  return html`<div id="incomplete" class="warning">This page is incomplete.<ul>${[...groups.values()].map(line)}</ul></div>`;
}

function App() {
  // The overview needs its own document only for its charts.
  const isWaiting = state.page.source && state.page !== cluster && !state.document && !state.error;
  return html`
    <${Header} />
    <div class="status"><${Sentence} /></div>
    <main class=${state.lostSince ? "old" : ""}>
      <${Lost} />
      <${Incomplete} gaps=${(state.page === cluster ? state.cluster : state.document)?.incomplete} />
      ${state.error && html`<${Refusal} error=${state.error} />`}
      ${isWaiting ? html`<p class="quiet">…</p>` : state.page.view(state)}
    </main>
    <footer class="quiet">${state.cluster && html`Served by node ${state.cluster.answered_by} · <a href=${url("/api/v1/cluster")} target="_blank">JSON</a>`}</footer>
    <${Dialog} />`;
}

document.addEventListener("keydown", (event) => {
  const isTyping = /^(input|textarea|select)$/i.test(event.target.tagName);
  if (event.key === "/" && !isTyping && !state.dialog) {
    event.preventDefault();
    document.getElementById("search").focus();
  }
  if (event.key === "Escape" && state.found) endSearch();
});

start(() => render(html`<${App} />`, document.getElementById("app")), find);
