// The page of the demo: one stream of events, one state, and views of it.

import { City, PHASES, outline } from "./city.js";
import { Groups, Nodes, Queue } from "./cards.js";
import { Follow } from "./follow.js";
import { Strip } from "./strip.js";
import { ask, count, html, render, url } from "./ui.js";
import { attachZoom } from "./zoom.js";

const element = (id) => document.getElementById(id);
const city = new City(element("streets"), element("couriers"), element("names"));
attachZoom(city, element("view"));
const strip = new Strip(element("strip"));
const follow = new Follow(city, element("follow"));
const calm = matchMedia("(prefers-reduced-motion: reduce)");
const dark = matchMedia("(prefers-color-scheme: dark)");
/** Two a second make a minute. */
const LAGS_MAX = 120;

const page = { story: null, state: null, lags: {}, isLost: false, isJudging: false, report: null, refusal: null };
let events = null;

function listen() {
  if (events || page.report) return;
  events = new EventSource(url("/api/events"));
  const on = (name, take) => events.addEventListener(name, (event) => take(JSON.parse(event.data)));
  on("story", (story) => {
    page.story = story;
    page.isLost = false;
    city.restart(story);
    strip.restart(story);
  });
  on("tick", ({ at, moves, bars }) => {
    city.tick(at, moves);
    strip.tick(at, bars);
  });
  on("state", (state) => {
    page.state = state;
    for (const { name, lag_records } of state.groups) {
      page.lags[name] = [...(page.lags[name] ?? []), lag_records].slice(-LAGS_MAX);
    }
    if (state.last_failover) strip.failover(state.last_failover);
    show();
  });
  on("judging", () => {
    page.isJudging = true;
    show();
  });
  on("report", (report) => {
    page.report = report;
    follow.end();
    close();
    show();
  });
  events.onerror = () => {
    page.isLost = true;
    // A browser gives up on some errors; this page does not.
    if (events?.readyState === EventSource.CLOSED) {
      close();
      setTimeout(listen, 1000);
    }
    show();
  };
}

function close() {
  events?.close();
  events = null;
}

async function order(path) {
  page.refusal = null;
  try {
    await ask(path, { method: "POST" });
  } catch (error) {
    page.refusal = error.message;
  }
  show();
}

function show() {
  const { story, state } = page;
  document.body.classList.toggle("lost", page.isLost && !page.report);
  render(html`<${Sentence} ...${page} />`, element("sentence"));
  const news = announcement();
  if (element("announcement").textContent !== news) element("announcement").textContent = news;
  if (!story || !state) return;
  element("frozen").hidden = !isFrozen();
  render(html`<${ConsoleLink} ...${page} />`, element("console"));
  render(html`<${Legend} ...${city.counts()} story=${story} />`, element("legend"));
  render(html`<${Price} ...${strip.summary()} />`, element("price"));
  render(html`<${Groups} groups=${state.groups} lags=${page.lags} order=${order} />`, element("groups"));
  render(html`<${Queue} ...${page.report?.queue ?? state.queue} />`, element("queue"));
  render(html`<${Nodes} nodes=${state.nodes} partitions=${story.partitions} order=${order} />`, element("nodes"));
}

/** Whether the consumer group that feeds the map is paused. All groups resume when the couriers stop. */
function isFrozen() {
  const { story, state, isJudging, report } = page;
  return !isJudging && !report && Boolean(state?.groups.some((group) => group.paused && group.name === story?.map_group));
}

/** Links to the console of a running node. The nodes accept connections only from the demo's own machine. */
function ConsoleLink({ state, isLost, report }) {
  const node = state.nodes.find((one) => one.running && one.serving);
  if (!node || isLost || report) return null;
  const isLocal = /^(localhost|127\.[\d.]+|\[::1\])$/.test(location.hostname);
  if (!isLocal) return html`<p class="quiet">The web console is at ${node.http_addr}, on the machine that runs the demo.</p>`;
  return html`<p><a href="http://${node.http_addr}/" target="_blank" rel="noopener">Open the web console</a></p>`;
}

/** The text that screen readers announce. It covers only infrequent changes. */
function announcement() {
  const away = page.state?.nodes.find((node) => !node.serving);
  if (page.refusal) return page.refusal;
  if (page.report) return "The demo has ended.";
  if (away) return `Node ${away.id} is down.`;
  return isFrozen() ? "The map is frozen." : "";
}

function Sentence({ story, state, isLost, isJudging, report, refusal }) {
  if (report) return html`<${Verdict} ...${report} />`;
  if (isLost) return html`<p class="warning">The demo is not responding. If it has ended, start it again: <code>floe demo</code></p>`;
  if (isJudging) return html`<p>The couriers have stopped. Verifying that every acknowledged position is in the log…</p>`;
  if (!story || !state) return html`<p class="quiet">Connecting to the demo…</p>`;
  if (refusal) return html`<p class="warning">The action was refused: ${refusal}.</p>`;
  const failed = state.failed ? `${count(state.failed)} sends have failed` : "No send has failed";
  return html`<p class="quiet">
    ${count(story.couriers)} couriers report their positions. <b>${count(state.acked)}</b> positions are acknowledged, and each is on the
    disks of at least two nodes. ${failed}.
  </p>`;
}

function Verdict({ verdict, acked, lost, kills, groups, queue }) {
  const missing = Object.values(groups).reduce((sum, group) => sum + group.missing, 0);
  const killed = kills === 1 ? "1 node was killed" : `${kills} nodes were killed`;
  return html`<div class=${`verdict ${verdict === "pass" ? "" : "failed"}`}>
    <p><b>${lost + missing + queue.missing === 0 ? "Nothing was lost." : `${count(lost)} positions were lost, and the groups missed ${count(missing)}.`}</b>${" "}
      ${killed}. Of ${count(acked)} acknowledged positions, ${count(acked - lost)} are in the log, and each group has read
      ${missing === 0 ? " all of them." : " those that it received."}</p>
    <p>Of ${count(queue.messages)} notifications, ${count(queue.sent)} were sent, ${count(queue.dead_letters)} are dead letters,
      ${" "}and ${queue.missing === 0 ? "none" : count(queue.missing)} went missing.</p>
    <p class="quiet">The demo has ended. To run it again: <code>floe demo</code></p>
  </div>`;
}

function Legend({ counts, heard, story }) {
  const shown = Math.ceil(story.couriers / story.every);
  const some = story.every > 1 ? ` (every ${story.every}th is shown)` : "";
  const [number, where] = isFrozen() ? [counts.reduce((sum, one) => sum + one), "as last seen"] : [heard, "on the road"];
  return html`<p id="heard"><b>${count(number)} of ${count(shown)} couriers</b> ${where}${some}</p>
    <ul class="legend">
      ${PHASES.map(({ text, color }, phase) => html`<li>
        <svg viewBox="-8 -8 16 16" aria-hidden="true">
          <path d=${outline(phase, 4.6)} style=${{ stroke: `var(${color})`, strokeWidth: 2, fill: phase === 0 ? "none" : `var(${color})` }} />
        </svg>
        <b>${count(counts[phase])}</b> ${text}
      </li>`)}
    </ul>`;
}

function Price({ recent, longest, givenUp, price }) {
  const what = price ? html`<b class="price">${price}</b>. No send failed.` : "A node failure causes only a short peak.";
  return html`<p class="quiet">
    Highest latency: <b class="now">${count(recent)} ms</b> now, <b class="longest">${count(longest)} ms</b> in the last minute.${" "}
    ${givenUp ? `${count(givenUp)} sends failed.` : what}
  </p>`;
}

function layout() {
  city.layout();
  strip.layout();
  stripDrawn = 0;
  draw();
}

let stripDrawn = 0;
function draw() {
  city.draw();
  // It moves by some 15 pixels a second.
  const now = performance.now();
  if (now - stripDrawn < 60) return;
  stripDrawn = now;
  strip.draw(calm.matches);
}

/** Smooth, or once a second for those who asked for less motion. */
function play() {
  draw();
  if (calm.matches) setTimeout(play, 1000);
  else requestAnimationFrame(play);
}

new ResizeObserver(layout).observe(element("couriers"));
new ResizeObserver(layout).observe(element("strip"));
dark.addEventListener("change", layout);
// A hidden tab needs nothing, and browsers share six connections among all tabs.
document.addEventListener("visibilitychange", () => (document.hidden ? close() : listen()));
listen();
play();
city.streets = await (await fetch(new URL("./streets.json", import.meta.url))).json();
layout();
