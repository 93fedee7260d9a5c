// The dialog that redrives a queue's dead letters. A large redrive takes several requests.

import { ask, count, html } from "./ui.js";
import { redraw, state } from "./state.js";
import { marks } from "./parts.js";

const PAUSE_MS = 1000;

const figures = (of) => `${count(of.reopened)} reopened, ${count(of.republished)} republished, ${count(of.skipped)} skipped.`;
const stopAt = ({ topic, partition, offset }) => `The redrive stops at ${marks(topic)}/${partition}@${offset}, which no longer exists or cannot be recognized.`;

export const redriveDialog = {
  title: ({ queue }) => `Redrive ${marks(queue)}`,
  button: "Redrive",
  view: () => html`
    <p>The queue delivers the records of its dead letters again. Other groups do not receive them.</p>
    <label class="check"><input name="republish" type="checkbox" /> If a record no longer exists, produce its copy, which all groups receive</label>
    <label class="check"><input name="skip" type="checkbox" /> Skip the records that cannot be delivered again</label>
    ${state.dialog.progress && html`<p role="status">${state.dialog.progress}</p>`}`,
  preview: (plan) => html`
    Expected: <b>${plan.state === "unfinished" && "at least "}${figures(plan)}</b>
    ${plan.overwritten > 0 && html`<br /><span class="warning">Copies that may replace a key’s newer value: ${count(plan.overwritten)}</span>`}
    ${plan.missing && html`<br /><span class="warning">${stopAt(plan.missing)}</span>`}`,
  async send(fields, { queue }, preview) {
    const body = { queue, republish: Boolean(fields.republish), skip_missing: Boolean(fields.skip), preview };
    const request = () => ask("/api/v1/queue/redrive", { method: "POST", body });
    if (preview) return request();

    const mine = state.dialog;
    const total = { reopened: 0, republished: 0, skipped: 0 };
    while (state.dialog === mine) {
      const step = await request();
      for (const name of Object.keys(total)) total[name] += step[name];
      if (step.missing) return `${figures(total)} ${stopAt(step.missing)}`;
      if (step.state === "finished") return `Done: ${figures(total)}`;

      mine.progress = `So far: ${figures(total)}${step.state === "waiting" ? " Waiting for consumers to make room." : ""}`;
      redraw();
      await new Promise((resume) => setTimeout(resume, PAUSE_MS));
    }
  },
};
