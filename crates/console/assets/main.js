// The frame around every page: navigation, the search field, and the cluster's health summary.

import { ROOT, ask, html, render, url } from "./ui.js";
import { go, redraw, start, state } from "./state.js";
import { Refusal, Sentence, groupLink, marks, name, span, topicLink } from "./parts.js";
import { Dialog } from "./changes.js";
import { cluster } from "./cluster.js";
import { topic, topicDefaults, topics } from "./topics.js";
import { group, groups } from "./groups.js";
import { queue, queues } from "./queues.js";

/** Stands in for a rarely used page, and becomes that page when it is first opened. */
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
  ["/", "Cluster", [cluster, node, backups, mirrors]],
  ["/topics", "Topics", [topics, topic, topicDefaults]],
  ["/groups", "Groups", [groups, group]],
  ["/queues", "Queues", [queues, queue]],
  ["/schemas", "Schemas", [schemas, schema]],
  ["/transactions", "Transactions", [transactions]],
  ["/users", "Security", [users, acls, quotas]],
];

function Header() {
  return html`
    <header>
      <nav>
        <a class="brand" href=${url("/")} aria-label="Floe, the cluster"><${Logo} />Floe</a>
        ${NAVIGATION.map(([href, title, pages]) => html`<a href=${url(href)} aria-current=${pages.includes(state.page) ? "page" : null}>${title}</a>`)}
      </nav>
      <${SearchField} />
    </header>`;
}

const Logo = () => html`
  <svg class="logo" viewBox="0 0 32 32" aria-hidden="true"><path d="M4 19 11 7l6 6 4.5-3.500L28 19z" /><path class="water" d="M4 24.500h24" /></svg>`;

let searchTurn = 0;

async function search(event) {
  const text = event.target.value.trim();
  const mine = ++searchTurn;
  if (text === "") {
    state.found = null;
    return redraw();
  }
  const of = (kind) => ask(`/api/v1/${kind}?limit=6&search=${encodeURIComponent(text)}`).catch(() => ({}));
  const [found, read] = await Promise.all([of("topics"), of("groups")]);
  if (mine !== searchTurn) return;
  state.found = [
    ...(found.topics ?? []).map((row) => ({ kind: "topic", label: row.name, href: topicLink(row.name) })),
    ...(read.groups ?? []).map((row) => ({ kind: "group", label: row.group, href: groupLink(row.group) })),
  ];
  redraw();
}

function SearchField() {
  const submit = (event) => {
    event.preventDefault();
    const first = state.found?.[0];
    if (first) {
      event.target.reset();
      go(first.href);
    }
  };
  const leave = (event) => {
    if (event.currentTarget.contains(event.relatedTarget)) return;
    state.found = null;
    redraw();
  };
  return html`
    <form class="search" role="search" onSubmit=${submit} onFocusOut=${leave}>
      <input id="search" type="search" placeholder="Find a topic or group" aria-label="Find a topic or group" autocomplete="off" onInput=${search} />
      ${state.found && html`
        <ul class="card">
          ${state.found.length === 0 && html`<li class="quiet">No matches</li>`}
          ${state.found.map((one) => html`<li><a href=${one.href}>${name(one.label)} <span class="quiet">${one.kind}</span></a></li>`)}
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

function App() {
  // The overview needs its own document only for its charts.
  const isWaiting = state.page.source && state.page !== cluster && !state.document && !state.error;
  return html`
    <${Header} />
    <div class="status"><${Sentence} /></div>
    <main class=${state.lostSince ? "old" : ""}>
      <${Lost} />
      ${state.error && html`<${Refusal} error=${state.error} />`}
      ${isWaiting ? html`<p class="quiet">…</p>` : state.page.view(state)}
    </main>
    <footer class="quiet">${state.cluster && html`${marks(state.cluster.status.name)} · served by node ${state.cluster.answered_by} · <a href=${url("/api/v1/cluster")} target="_blank">JSON</a>`}</footer>
    <${Dialog} />`;
}

document.addEventListener("keydown", (event) => {
  const isTyping = /^(input|textarea|select)$/i.test(event.target.tagName);
  if (event.key === "/" && !isTyping && !state.dialog) {
    event.preventDefault();
    document.getElementById("search").focus();
  }
  if (event.key === "Escape" && state.found) {
    state.found = null;
    redraw();
  }
});

start(() => render(html`<${App} />`, document.getElementById("app")), find);
