// The customer's page. It gets a token from the demo's backend, and watches one delivery through the app server.

import { City } from "./city.js";
import { ask, count, html, render, url } from "./ui.js";

/** In the order of the map's phases. */
const STEPS = [
  { phase: "to_restaurant", name: "Accepted", title: "Order accepted" },
  { phase: "waiting", name: "Preparing", title: "Preparing your food" },
  { phase: "to_customer", name: "On the way", title: "On its way to you" },
  { phase: "delivered", name: "Delivered", title: "Delivered. Enjoy!" },
];
const STATUSES = { connecting: "◌ Connecting…", live: "● Live", stale: "◐ Delayed", paused: "‖ Paused" };
const METRES_PER_MINUTE = 300;
const RETRY_MS = 1000;
/** The map moves when the courier is this part of its size away from the center. */
const OFF_CENTER_MAX = 0.3;

/** The map around one courier. */
class Neighborhood extends City {
  zoom = 4;
  followed = 0;

  radius() {
    return 7;
  }

  move({ lat, lon }, step) {
    const [west, south, east, north] = this.streets.bbox;
    const x = (this.streets.size[0] * (lon - west)) / (east - west);
    const y = (this.streets.size[1] * (north - lat)) / (north - south);
    const isFirst = this.couriers.size === 0;
    this.tick(performance.now(), [[this.followed, x, y, step]]);

    const [left, top] = this.point(x, y);
    const offCenter = Math.max(Math.abs(left / this.size.width - 0.5), Math.abs(top / this.size.height - 0.5));
    if (isFirst || offCenter > OFF_CENTER_MAX) this.zoomTo(this.zoom);
  }
}

const element = (id) => document.getElementById(id);
const map = new Neighborhood(element("streets"), element("courier"), element("names"));
const calm = matchMedia("(prefers-reduced-motion: reduce)");
const page = { status: "connecting", delivery: null, position: null, step: -1, error: null };

async function follow() {
  const { port, topic, key } = await ask("/api/delivery");
  if (!key) return setTimeout(start, RETRY_MS);

  const { connect } = await import(`//${location.hostname}:${port}/v1/floe.js`).catch(() => {
    throw new Error(`the app server is unreachable on port ${port}`);
  });
  const floe = connect({
    token: async () => (await ask(`/api/deliveries/${key}/token`)).token,
    onStatus: (status) => show({ status }),
  });

  const onRecord = (record) => {
    const position = JSON.parse(record.value);
    const step = STEPS.findIndex(({ phase }) => phase === position.phase);
    map.move(position, step);
    show({ delivery: key, position, step });
  };
  floe.watch(topic, key, onRecord, { onError: (error) => show({ error }) });
}

function start() {
  follow().catch((error) => show({ error }));
}

function show(changes) {
  Object.assign(page, changes);
  render(html`<p class=${page.status === "live" ? "good" : "warning"}>${page.error ? "" : STATUSES[page.status]}</p>`, element("status"));
  render(html`<${Order} ...${page} />`, element("order"));
}

function Order({ delivery, position, step, error }) {
  return html`
    <div>
      <h2 aria-live="polite">${STEPS[step]?.title ?? "Finding your order…"}</h2>
      ${error ? html`<p class="bad">Tracking has failed: ${error.message}.</p>` : html`<p id="progress">${progress(position)}</p>`}
    </div>
    <ul class="steps">
      ${STEPS.map(({ name }, index) => html`<li class=${index <= step ? "reached" : ""} aria-current=${index === step ? "step" : undefined}>${name}</li>`)}
    </ul>
    <p class="quiet explanation">
      This page watches ${delivery ? html`<code>${delivery}</code>` : "one key"} through Floe’s app server, with a token for that key alone.${" "}
      <a href=${url("/")} target="_blank">Kill a node</a>, and it continues.
    </p>
    <button onClick=${() => location.reload()}>Follow another delivery</button>`;
}

function progress(position) {
  if (!position) return "One moment, please.";

  const distance = `${count(Math.round(position.left_m / 5) * 5)} m`;
  const minutes = Math.max(1, Math.round(position.left_m / METRES_PER_MINUTE));
  return {
    to_restaurant: `Your courier is ${distance} from the restaurant.`,
    waiting: "Your courier is at the restaurant.",
    to_customer: `${distance} away, about ${minutes} min`,
    delivered: "You no longer see your courier.",
  }[position.phase];
}

function play() {
  map.draw();
  if (calm.matches) setTimeout(play, 1000);
  else requestAnimationFrame(play);
}

show({});
map.streets = await (await fetch(new URL("./streets.json", import.meta.url))).json();
map.center = map.streets.size.map((length) => length / 2);
map.layout();

new ResizeObserver(() => map.zoomTo(map.zoom)).observe(element("courier"));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => map.layout());
play();
start();
