// What every page needs: views with Preact, and requests to the server that sent the page.

import { h, render } from "./vendor/preact.mjs";
import htm from "./vendor/htm.mjs";

/** Makes a view: html`<p class="quiet">${text}</p>`. Texts become text nodes, never HTML. */
export const html = htm.bind(h);
export { render };

/** The path prefix under which a proxy serves the pages, such as `/floe`, or "". This module is at `ROOT/assets/HASH/`. */
export const ROOT = new URL("../..", import.meta.url).pathname.slice(0, -1);

/** Converts a path of the server to the path that the browser must request. */
export const url = (path) => ROOT + path;

/**
 * Asks for JSON, or sends a change: `ask("/api/v1/topics", { method: "POST", body: {...} })`.
 * Throws an Error with the server's sentence, its `code` and its `status`.
 */
export async function ask(path, { method = "GET", body, signal } = {}) {
  const options = { method, signal, cache: "no-store" };
  if (method !== "GET") {
    options.headers = { "Content-Type": "application/json" };
    options.body = JSON.stringify(body ?? {});
  }
  const response = await fetch(url(path), options);
  const answer = await response.json().catch(() => ({}));
  if (response.ok) return answer;
  const error = new Error(answer.error ?? `the server answered ${response.status}`);
  throw Object.assign(error, { ...answer, status: response.status });
}

/** 12,345. Not by `Intl`, whose start would delay a page's first figures. */
export const count = (number) =>
  String(+Number(number).toFixed(3)).replace(/\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ","));
