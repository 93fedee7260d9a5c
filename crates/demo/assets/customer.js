// The customer's page. It gets a token from the demo's backend, and watches one delivery through the app server.

import { City, color } from "./city.js";
import { ask, count, html, render, url } from "./ui.js";

/** In the order of the map's phases. */
const STEPS = [
  { phase: "to_restaurant", name: "Accepted", title: "Order accepted" },
  { phase: "waiting", name: "Preparing", title: "Preparing your food" },
  { phase: "to_customer", name: "On the way", title: "On its way to you" },
  { phase: "delivered", name: "Delivered", title: "Delivered. Enjoy!" },
];
const STATUSES = { connecting: "◌ Connecting…", live: "● Live", stale: "◐ Delayed", paused: "‖ Paused", closed: "○ Ended" };
const METRES_PER_MINUTE = 300;
const RETRY_MS = 1000;
/** The map moves when the courier or the route is this part of its size away from the center. */
const OFF_CENTER_MAX = 0.4;
/** A new view leaves this part of the map's size for the route. */
const ROUTE_SHARE = 0.6;
const ZOOM_MAX = 5;

/** The map with one courier, and the route to the next stop. */
class Neighborhood extends City {
  zoom = 4;
  followed = 0;
  /** Room for the label of a stop at the edge of the city, in pixels. */
  margin = 56;
  route = [];
  /** The places that must be in view. */
  shown = null;
  isRiding = false;
  stopName = "";

  radius() {
    return 7;
  }

  /** Converts degrees to the map's decimetres. */
  place([lat, lon]) {
    const [west, south, east, north] = this.streets.bbox;
    return [(this.streets.size[0] * (lon - west)) / (east - west), (this.streets.size[1] * (north - lat)) / (north - south)];
  }

  move({ lat, lon, phase, route }, step) {
    const here = this.place([lat, lon]);
    this.tick(performance.now(), [[this.followed, ...here, step]]);

    this.route = route?.length > 0 ? route.map((point) => this.place(point)) : [here];
    this.isRiding = phase.startsWith("to_");
    this.stopName = phase === "to_restaurant" ? "Restaurant" : "You";
    this.canvas.setAttribute("aria-label", `A map with your courier and the route to ${phase === "to_restaurant" ? "the restaurant" : "you"}`);
    this.shown = [here, ...this.route];

    const isInside = ([left, top]) => Math.max(Math.abs(left / this.size.width - 0.5), Math.abs(top / this.size.height - 0.5)) <= OFF_CENTER_MAX;
    const canZoomIn = this.fittingView().zoom > 1.5 * this.zoom;
    if (canZoomIn || !this.shown.every((place) => isInside(this.point(...place)))) this.frame();
  }

  fittingView() {
    const { width, height } = this.canvas.getBoundingClientRect();
    const [across, down] = [0, 1].map((axis) => {
      const values = this.shown.map((place) => place[axis]);
      return { length: Math.max(...values) - Math.min(...values), middle: (Math.max(...values) + Math.min(...values)) / 2 };
    });

    const scale = ROUTE_SHARE * Math.min(width / across.length, height / down.length);
    return { zoom: Math.min(ZOOM_MAX, (this.zoom * scale) / this.scale), center: [across.middle, down.middle] };
  }

  /** Shows the courier and the whole route. */
  frame() {
    this.layout();
    if (this.shown) Object.assign(this, this.fittingView());
    this.pan(0, 0);
  }

  layout() {
    super.layout();
    this.surface = color("--surface");
    this.font = `600 12px ${getComputedStyle(document.body).fontFamily}`;
  }

  draw() {
    super.draw();
    if (this.route.length === 0) return;

    const context = this.canvas.getContext("2d");
    const [courierLeft, courierTop] = this.placeAt(this.couriers.get(this.followed), performance.now() - this.offset - this.delay);
    const way = new Path2D(`M${courierLeft} ${courierTop}`);
    for (const place of this.route) way.lineTo(...this.point(...place));

    context.save();
    context.globalCompositeOperation = "destination-over";
    context.lineCap = context.lineJoin = "round";
    context.strokeStyle = this.colors[2];
    context.lineWidth = 4;
    context.setLineDash([0.1, 8]);
    if (this.isRiding) context.stroke(way);
    context.restore();

    this.drawStop(context, ...this.point(...this.route.at(-1)));
  }

  /** A label with a tip at the stop. */
  drawStop(context, left, top) {
    context.font = this.font;
    const width = context.measureText(this.stopName).width + 16;
    const rise = top > 32 ? -19 : 19;

    context.fillStyle = this.ink;
    context.fill(new Path2D(`M${left} ${top}l-8 ${rise}h16z`));
    context.beginPath();
    context.roundRect(left - width / 2, top + rise - 11, width, 22, 6);
    context.fill();

    context.fillStyle = this.surface;
    context.textAlign = "center";
    context.textBaseline = "middle";
    context.fillText(this.stopName, left, top + rise);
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

new ResizeObserver(() => map.frame()).observe(element("courier"));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => map.layout());
play();
start();
