// Groups and nodes, each as a card with its button.

import { count, html } from "./ui.js";

const GROUPS = {
  "customer-ui": { title: "Customers’ maps", does: "Feeds this map, and estimates when each order arrives.", effects: "orders tracked" },
  analytics: { title: "Analytics", does: "Counts couriers and their speed for each city block.", effects: "blocks counted" },
  notifications: { title: "Notifications", does: "Queues “100 m away” and “delivered” once per order.", effects: "messages queued" },
};
/** A lag below this counts as keeping up, because couriers send only once per second. */
const CLOSE_MS = 1000;

export function Groups({ groups, lags, order }) {
  const top = Math.max(1000, ...Object.values(lags).flat());
  return html`<ul class="cards">
    ${groups.map((group) => html`<${Group} key=${group.name} group=${group} lags=${lags[group.name] ?? []} top=${top} order=${order} />`)}
  </ul>`;
}

function Group({ group, lags, top, order }) {
  const { title, does, effects } = GROUPS[group.name] ?? { title: group.name, does: "", effects: "results" };
  const behind = `lag ${count(group.lag_records)} · ${(Math.max(0, group.lag_ms) / 1000).toFixed(1)} s`;
  const verb = group.paused ? "resume" : "pause";
  return html`<li class=${`card ${group.paused ? "paused" : ""}`} data-group=${group.name}>
    <h3>${title}</h3>
    <p class="quiet">${does}</p>
    <p class=${`state ${group.paused ? "warning" : ""}`}>${pace(group, lags)}</p>
    <div class="history">
      <p class="behind">${behind}</p>
      <${Lag} lags=${lags} top=${top} />
    </div>
    <div class="row">
      <p class="quiet">${count(group.effects)} ${effects}</p>
      <button onClick=${() => order(`/api/groups/${group.name}/${verb}`)}>
        ${group.paused ? "Resume" : "Pause"}<span class="hidden"> ${title}</span>
      </button>
    </div>
  </li>`;
}

/** How a group does, in words. */
function pace(group, lags) {
  if (group.paused) return "‖ paused";
  if (group.lag_ms < CLOSE_MS) return "✓ keeping up";
  return lags.at(-1) < lags.at(-3) ? "↘ catching up" : "↗ falling behind";
}

/** Records behind over the last minute. */
function Lag({ lags, top }) {
  const points = lags.map((lag, place) => `${120 - lags.length + 1 + place} ${(40 * (1 - lag / top)).toFixed(2)}`);
  if (points.length < 2) return html`<svg class="lag" aria-hidden="true"></svg>`;
  const line = `M${points.join("L")}`;
  return html`<svg class="lag" viewBox="0 0 120 40" preserveAspectRatio="none" aria-hidden="true">
    <path class="area" d=${`${line}L120 40L${120 - lags.length + 1} 40z`} /><path d=${line} />
  </svg>`;
}

export function Queue({ workers, sent, retries, dead_letters }) {
  const figures = [
    ["sent", "Sent", sent, `${workers} workers share the messages.`],
    ["retries", "Retries", retries, "The provider fails one call in four. Each retry waits twice as long."],
    ["dead", "Dead letters", dead_letters, "An unknown address, or five failures, set a message aside."],
  ];
  return html`<ul class="cards">
    ${figures.map(([key, title, figure, meaning]) => html`<li class="card" key=${key} data-queue=${key}>
      <div class="title">
        <h3>${title}</h3>
        <p class="state">${count(figure)}</p>
      </div>
      <p class="quiet">${meaning}</p>
    </li>`)}
  </ul>`;
}

export function Nodes({ nodes, partitions, order }) {
  const allServe = nodes.every((node) => node.serving);
  return html`<ul class="cards">
    ${nodes.map((node) => html`<li class="card" key=${node.id} data-node=${node.id}>
      <div class="title">
        <h3>Node ${node.id}</h3>
        <p class=${`state ${node.serving ? "good" : node.running ? "warning" : "bad"}`}>${condition(node)}</p>
      </div>
      <div class="partitions" aria-hidden="true">
        ${Array.from({ length: partitions }, (_, place) => html`<i class=${place < node.leaders ? "led" : ""}></i>`)}
      </div>
      <div class="row">
        <p class="quiet">leads ${node.leaders} of ${partitions} partitions</p>
        <button class="danger" disabled=${!allServe} onClick=${() => order(`/api/nodes/${node.id}/kill`)}>
          Kill<span class="hidden"> node ${node.id}</span>
        </button>
      </div>
    </li>`)}
  </ul>`;
}

function condition({ running, serving, returns_in_ms }) {
  if (serving) return "● running";
  if (running) return "◐ recovering";
  const seconds = Math.ceil((returns_in_ms ?? 0) / 1000);
  return seconds ? `✕ killed, back in ${seconds} s` : "✕ killed";
}
