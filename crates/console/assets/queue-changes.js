// The dialogs that create, purge and reset a queue.
//
// A confirmation sends the offsets of its preview, so it keeps the jobs that have arrived since. If it still discards more
// than the preview has shown, the dialog says so.

import { ask, count, html } from "./ui.js";
import { go, redraw, state } from "./state.js";
import { marks, queueLink } from "./parts.js";
import { Place, newSettingsOf, placeOf, sum } from "./changes.js";

const counted = (number, noun) => (number === null ? `an unknown number of ${noun}s` : `${count(number)} ${noun}${number === 1 ? "" : "s"}`);
const post = (path, body) => ask(`/api/v1/${path}`, { method: "POST", body });
const namesOf = (text) => text.split(/[\s,]+/).filter(Boolean);

/** Offers the ways to complete the last name of a list of topics. */
async function suggestTopics({ target: { value } }) {
  const mine = state.dialog;
  const [, earlier, last] = value.match(/^(.*[\s,])?(.*)$/);
  const found = await ask(`/api/v1/topics?limit=20&search=${encodeURIComponent(last)}`).catch(() => ({}));
  mine.suggestions = found.topics?.map((topic) => (earlier ?? "") + topic.name);
  redraw();
}

/** The API names the setting, which this dialog has as a field. */
function nameField(error) {
  error.message = error.message.replace("the setting errors.deadletterqueue.topic.name", "the field “Dead-letter topic”");
  throw error;
}

export const createDialog = {
  title: () => "New queue",
  button: "Create",
  view: () => html`
    <label>Name <input name="queue" required autocomplete="off" /></label>
    <label>Topics <input name="topics" list="topics-found" required placeholder="separated by commas" autocomplete="off" onInput=${suggestTopics} /></label>
    <datalist id="topics-found">${state.dialog.suggestions?.map((value) => html`<option value=${value} />`)}</datalist>
    <label>Start at
      <select name="share.auto.offset.reset"><option value="">the earliest record</option><option value="latest">the next new record</option></select>
    </label>
    <div class="pair">
      <label>Delivery delay <input name="share.delivery.delay.ms" placeholder="such as 15m" pattern="[0-9].*[a-zA-Z] *" title="a time with a unit" autocomplete="off" /></label>
      <label>Deliveries per job <input name="share.delivery.count.limit" type="number" min="1" placeholder="default" /></label>
    </div>
    <label>Dead-letter topic <input name="errors.deadletterqueue.topic.name" placeholder="dlq.NAME, created if necessary" autocomplete="off" /></label>
    <label class="check"><input name="share.key.ordering.enable" type="checkbox" value="true" /> Keep the order of each key</label>
    <label>Other settings <textarea name="others" rows="2" placeholder="name=value, one per line"></textarea></label>`,
  preview: ({ added_topics, dead_letter_topic }) => html`
    ${added_topics.map((row) => html`The queue gets <b>${counted(row.existing_records, "existing record")}</b> of ${row.topic}.<br />`)}
    ${dead_letter_topic ? `Its dead letters go to ${dead_letter_topic}.` : "It discards the records that it gives up."}`,
  async send(fields, _, preview, previewed) {
    const queue = { queue: fields.queue.trim(), topics: namesOf(fields.topics), configs: newSettingsOf(fields), preview };
    const outcome = await post("queues", queue).catch(nameField);
    if (preview) return outcome;

    // The settings of a deleted queue with this name apply again, and no preview can read them.
    const surprises = outcome.queue_problems.filter(({ what }) => !previewed.queue_problems.some((row) => row.what === what));
    if (surprises.length > 0) return `The queue was created, but ${surprises.map((row) => marks(row.what)).join(", and ")}.`;
    go(queueLink(outcome.queue));
  },
};

const Topic = ({ topics }) => topics.length > 1 && html`
  <label>Topic <select name="topic"><option value="">all</option>${topics.map((topic) => html`<option>${topic}</option>`)}</select></label>`;

const selection = (fields, { queue }, preview, previewed) => ({ queue, topic: fields.topic || undefined, preview, at_most: previewed?.partitions });

/** A remark if a change has discarded more jobs than its preview counted in the same `column`. */
function excess(outcome, previewed, column, reason) {
  const actual = sum(outcome.partitions, column);
  const shown = sum(previewed.partitions, column);
  if (shown === null || (actual !== null && actual <= shown)) return "";
  return ` The preview showed only ${count(shown)}, but ${reason}.`;
}

export const purgeDialog = {
  title: ({ queue }) => `Purge ${marks(queue)}`,
  button: "Discard the jobs",
  isDanger: true,
  view: ({ topics }) => html`
    <p>The queue discards the jobs that wait for a delivery, including retries and delayed jobs, and writes no dead letters. The topics and other groups are not affected.</p>
    <${Topic} topics=${topics} />`,
  preview: ({ partitions, locked }) => html`
    The purge discards <b>${counted(sum(partitions, "purged"), "job")}</b>. Jobs that are produced from now on remain.
    ${locked > 0 && html`<br /><span class="warning">Consumers hold ${counted(locked, "further job")}. Those that they give back before the purge are discarded too.</span>`}`,
  async send(fields, queue, preview, previewed) {
    const outcome = await post("queue/purge", selection(fields, queue, preview, previewed));
    if (preview) return outcome;
    return `The purge discarded ${counted(sum(outcome.partitions, "purged"), "job")}.${excess(outcome, previewed, "purged", "jobs can return to the queue in the meantime")}`;
  },
};

/** "no unfinished job", or "up to 3 unfinished jobs". */
function skipped({ partitions }) {
  const jobs = sum(partitions, "skipped_jobs");
  return jobs === 0 ? "no unfinished job" : `${jobs === null ? "" : "up to "}${counted(jobs, "unfinished job")}`;
}

function Rewind({ partitions }) {
  const distances = partitions.map((row) => ({ back: row.previous_offset === null ? null : Math.max(0, row.previous_offset - row.offset) }));
  const back = sum(distances, "back");
  return back !== 0 && html`<br />The queue goes back by <b>${counted(back, "record")}</b>, and delivers them again.`;
}

/** Says so if a reset does not move the queue, or not as far as was asked. */
function standstill({ partitions, held_back_partitions: held }) {
  const isStill = partitions.every((row) => row.offset === row.previous_offset);
  const still = isStill ? " The queue’s position does not change." : "";
  if (held === 0) return still;
  return `${still} In ${counted(held, "partition")}, it stays at its oldest unfinished job. To skip unfinished jobs, reset it with the checkbox cleared.`;
}

export const resetDialog = {
  title: ({ queue }) => `Reset ${marks(queue)}`,
  button: "Reset",
  isDanger: true,
  view: ({ topics }) => html`
    <p>The queue delivers all records from this position on, including finished ones, and none before it.</p>
    <${Topic} topics=${topics} />
    <${Place} />
    <label class="check"><input name="keep" type="checkbox" defaultChecked /> If an unfinished job is older, start at that job instead</label>`,
  preview: (plan) => html`
    The reset discards <b>${skipped(plan)}</b>.${standstill(plan)}<${Rewind} partitions=${plan.partitions} />
    ${plan.warnings.slice(0, 3).map((warning) => html`<br /><span class="warning">${warning}.</span>`)}
    ${plan.members > 0 && html`<br /><span class="warning">The queue has ${counted(plan.members, "consumer")}. Stop its consumers first.</span>`}`,
  async send(fields, queue, preview, previewed) {
    const outcome = await post("queue/reset", { ...selection(fields, queue, preview, previewed), to: placeOf(fields), rewind_only: Boolean(fields.keep) });
    if (preview) return outcome;

    const remark = excess(outcome, previewed, "skipped_jobs", "this upper bound can include jobs that have returned since, and newer ones that remain");
    return `The reset discarded ${skipped(outcome)}.${standstill(outcome)}${remark}`;
  },
};
