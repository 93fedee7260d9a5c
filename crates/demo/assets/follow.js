// Follows the courier that was clicked. The positions come from a watch of the courier's key.

import { count, html, render } from "./ui.js";

const ACTIVITIES = {
  to_restaurant: "is riding to a restaurant",
  waiting: "is waiting for food",
  to_customer: "is riding to a customer",
  delivered: "has just delivered",
};

export class Follow {
  constructor(city, element) {
    Object.assign(this, { city, element, events: null, latest: null, firstEpoch: null });
    city.canvas.addEventListener("click", (event) => this.start(city.nearest(event.offsetX, event.offsetY)));
    // Browsers share six connections among all tabs.
    document.addEventListener("visibilitychange", () => (document.hidden ? this.events?.close() : this.start(city.followed)));
    this.show();
  }

  start(courier) {
    if (courier === undefined) return;
    this.stop();
    this.city.followed = courier;
    this.events = new EventSource(`/api/couriers/${courier}`);
    this.events.addEventListener("position", (event) => {
      this.latest = JSON.parse(event.data);
      this.firstEpoch ??= this.latest.leader_epoch;
      this.show();
    });
    this.show();
  }

  stop() {
    this.events?.close();
    Object.assign(this, { events: null, latest: null, firstEpoch: null });
    this.city.followed = undefined;
    this.show();
  }

  show() {
    render(this.view(), this.element);
  }

  view() {
    const courier = this.city.followed;
    if (courier === undefined) {
      const any = () => this.start(this.city.couriers.keys().next().value);
      return html`<p class="quiet">Click a courier to follow it with a watch of its key. <button onClick=${any}>Follow one</button></p>`;
    }
    const stop = html`<button onClick=${() => this.stop()}>Stop following</button>`;
    if (!this.latest?.position) return html`<p>Looking up <code>courier-${courier}</code>… ${stop}</p>`;
    const { position, partition, offset, leader_epoch } = this.latest;
    const failover = leader_epoch > this.firstEpoch ? " The partition's leader has changed, and the watch has continued." : "";
    return html`<p>
      <code>courier-${courier}</code> ${ACTIVITIES[position.phase]} at ${Math.round(position.kmh)} km/h.
      Partition ${partition}, offset <b class="offset">${count(offset)}</b>.${failover} ${stop}
    </p>`;
  }
}
