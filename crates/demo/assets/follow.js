// Follows the courier that was clicked. The positions come from a watch of the courier's key.

import { count, html, render, url } from "./ui.js";

const ACTIVITIES = {
  to_restaurant: "is riding to a restaurant",
  waiting: "is waiting for food",
  to_customer: "is riding to a customer",
  delivered: "has just delivered",
};
const RECONNECT_MS = 1000;

export class Follow {
  constructor(city, element) {
    Object.assign(this, { city, element, events: null, latest: null, firstEpoch: null, isOver: false, retry: null });
    city.canvas.addEventListener("click", (event) => this.start(city.nearest(event.offsetX, event.offsetY)));
    // Browsers share six connections among all tabs.
    document.addEventListener("visibilitychange", () => this.listen());
    this.show();
  }

  /** Follows a courier, or nobody if it is undefined. */
  start(courier) {
    Object.assign(this, { latest: null, firstEpoch: null });
    this.city.followed = this.isOver ? undefined : courier;
    this.listen();
    this.show();
  }

  /** Called when the demo has ended, after which its server no longer answers. */
  end() {
    this.isOver = true;
    this.start(undefined);
  }

  /** Replaces the stream. There is none while nobody is followed or the page is hidden. */
  listen() {
    clearTimeout(this.retry);
    this.events?.close();
    if (this.city.followed === undefined || document.hidden) return;
    const events = new EventSource(url(`/api/couriers/${this.city.followed}`));
    this.events = events;
    events.addEventListener("position", (event) => {
      this.latest = JSON.parse(event.data);
      this.firstEpoch ??= this.latest.leader_epoch;
      this.show();
    });
    // The browser reconnects after a network error, but not after an error status.
    events.onerror = () => {
      if (events.readyState === EventSource.CLOSED) this.retry = setTimeout(() => this.listen(), RECONNECT_MS);
    };
  }

  show() {
    render(this.view(), this.element);
  }

  view() {
    if (this.isOver) return null;
    const isFollowing = this.city.followed !== undefined;
    const toggle = () => this.start(isFollowing ? undefined : this.city.couriers.keys().next().value);
    return html`${this.description()}<button onClick=${toggle}>${isFollowing ? html`Stop<span class="hidden"> following</span>` : "Follow one"}</button>`;
  }

  description() {
    const courier = this.city.followed;
    if (courier === undefined) return html`<p class="quiet">Click a courier to follow it with a watch of its key.</p>`;
    if (!this.latest?.position) return html`<p>Looking up <code>courier-${courier}</code>…</p>`;
    const { position, partition, offset, leader_epoch } = this.latest;
    const failover = leader_epoch > this.firstEpoch ? " The watch has continued after a leader change." : "";
    return html`<p>
      <code>courier-${courier}</code> ${ACTIVITIES[position.phase]}, ${Math.round(position.kmh)} km/h.
      Partition ${partition}, offset <b class="offset">${count(offset)}</b>.${failover}
    </p>`;
  }
}
