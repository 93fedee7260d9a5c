// The page's single state object. It is refreshed every two seconds while the page is visible, and the
// whole page is rendered from it after each response.

import { ROOT, ask } from "./ui.js";

const EVERY_MS = 2000;
const RARELY_MS = 30_000;
/** The request timeout, after which the node counts as unreachable. */
const ANSWER_MS = 8000;

export const state = {
  /** The path, including a proxy's prefix, and the query of the page that is shown. */
  path: "", query: new URLSearchParams(), params: [],
  page: null,
  /** The cluster's document, and that of the page, if it has one of its own. */
  cluster: null, document: null,
  /** Why there is none. */
  error: null,
  /** Since when the node does not answer, and when it answered last. */
  lostSince: null, answeredAt: null,
  /** The open dialog. */
  dialog: null,
  /** What the search field found. */
  found: null,
  /** The time range of all charts. */
  rangeMinutes: 5,
  /** What a page keeps for itself while it is open. */
  own: {},
};

let draw = () => {};
let timer = null;
let turn = 0;
/** Until this time, timed refreshes do not request the page's own document. */
let restUntil = 0;

/** Draws the state; pages call it after changing their own part of it. */
export const redraw = () => draw();

/** Starts the application. `render` draws the state, and `find` returns the page for a path. */
export function start(render, find) {
  draw = render;
  state.find = find;
  addEventListener("popstate", open);
  document.addEventListener("visibilitychange", () => {
    state.page?.visible?.(!document.hidden);
    if (!document.hidden) refresh();
  });
  document.addEventListener("click", follow);
  // The icon's address is relative, and would otherwise change with the address of the page.
  const icon = document.querySelector("link[rel=icon]");
  icon.setAttribute("href", icon.href);
  open();
}

/** Links of our own open without loading the page again. */
function follow(event) {
  const link = event.target.closest?.("a[href]");
  const isPlain = event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
  if (!link || !isPlain || link.target || link.hasAttribute("download") || link.origin !== location.origin) return;
  event.preventDefault();
  go(link.pathname + link.search);
}

/** Opens another page; with `replace` it takes the place of this one in the history. */
export function go(address, replace = false) {
  history[replace ? "replaceState" : "pushState"](null, "", address);
  open();
  if (!replace) scrollTo(0, 0);
}

function open() {
  const { page, params } = state.find(location.pathname.slice(ROOT.length));
  const isSame = page === state.page && location.pathname === state.path;
  if (!isSame) {
    state.page?.close?.();
    Object.assign(state, { document: null, own: {}, dialog: null });
  }
  Object.assign(state, {
    page, params, path: location.pathname, query: new URLSearchParams(location.search), error: null, found: null,
  });
  document.title = `${page.title(params, state.query)} · Floe`;
  page.open?.();
  refresh();
  draw();
}

/** Asks for everything that is in view, now. */
export async function refresh(isTimed = false) {
  clearTimeout(timer);
  const mine = ++turn;
  if (document.hidden) return;
  const signal = AbortSignal.timeout(ANSWER_MS);
  const isResting = isTimed && Date.now() < restUntil;
  const source = isResting ? null : state.page.source?.(state.params, state.query);
  const asked = [ask("/api/v1/cluster", { signal }), source ? ask(source, { signal }) : null];
  const [cluster, own] = await Promise.allSettled(asked);
  // A newer refresh has started in the meantime, so this response is stale.
  if (mine !== turn) return;
  if (cluster.status === "fulfilled") {
    state.cluster = cluster.value;
  }
  // A node writes every denied request to its audit log, so such a request is repeated rarely.
  if (own.reason?.status === 403) restUntil = Date.now() + RARELY_MS;
  else if (!isResting) restUntil = own.value && state.page.changesRarely ? Date.now() + RARELY_MS : 0;
  const answers = [cluster, own].filter((answer) => answer.status === "fulfilled" && answer.value);
  const refusal = own.status === "rejected" ? own.reason : cluster.status === "rejected" ? cluster.reason : null;
  const isGone = refusal !== null && refusal.status === undefined;
  if (isGone) {
    state.lostSince ??= Date.now();
  } else {
    state.lostSince = null;
    state.answeredAt = Date.now();
    if (!isResting) state.error = refusal;
    if (own.status === "fulfilled" && own.value) state.document = own.value;
  }
  if (answers.length > 0) state.ahead_ms = answers[0].value.time_ms - Date.now();
  draw();
  timer = setTimeout(() => refresh(true), EVERY_MS);
}

/** The node's current time, because the browser's clock may be wrong. */
export const now = () => Date.now() + (state.ahead_ms ?? 0);
