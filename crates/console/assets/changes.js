// The dialogs, most of which change something. A change that discards records or offsets is previewed first.

import { ask, count, html, url } from "./ui.js";
import { go, redraw, refresh, state } from "./state.js";
import { Refusal, known, marks, name, numberOf, pairsOf, queueLink, topicLink, topicPath } from "./parts.js";
import { exportDialog } from "./export.js";
import { field, oneLine } from "./formats.js";
import { produceDialog } from "./produce.js";

export const sum = (rows, column) => (rows.some((row) => row[column] === null) ? null : rows.reduce((all, row) => all + row[column], 0));

const Partition = ({ topic }) => html`
  <label>Partition
    <select name="partition"><option value="">all</option>${topic.partitions.map((row) => html`<option>${row.partition}</option>`)}</select>
  </label>`;

/** Log positions, in the same syntax as on the command line. */
const PLACES = [["start", "the earliest record"], ["@-10m", "10 minutes ago"], ["@-1h", "an hour ago"], ["@-1d", "a day ago"], ["end", "the latest offset"], ["", "a time or offset …"]];
export const Place = () => html`
  <label>To
    <select name="place" onChange=${(event) => { state.dialog.place = event.target.value; state.dialog.preview = null; redraw(); }}>
      ${PLACES.map(([place, title]) => html`<option value=${place} selected=${place === (state.dialog.place ?? "@-1h")}>${title}</option>`)}
    </select>
  </label>
  ${state.dialog.place === "" && html`
    <label>Time <input name="time" type="datetime-local" step="1" /></label>
    <label>or offset <input name="offset" inputmode="numeric" pattern="[0-9]*" /></label>`}`;
export const placeOf = ({ place, time, offset }) => place || (time ? `@${new Date(time).toISOString()}` : offset || "");

/** The settings of a new topic. An empty field leaves the cluster's default in effect. */
const NewSettings = () => html`
  <label>Cleanup policy
    <select name="cleanup.policy" onChange=${(event) => { state.dialog.policy = event.target.value; redraw(); }}>
      <option value="">default</option>
      <option value="delete">delete: remove old records</option>
      <option value="compact">compact: keep the newest record of each key</option>
      <option value="compact,delete">compact and delete</option>
    </select>
  </label>
  ${state.dialog.policy !== "compact" && html`
    <div class="pair">
      <label>Retention time <input name="retention.ms" placeholder="7d, or -1 for no limit" pattern="-1|[0-9].*[a-zA-Z] *" title="a time with a unit, or -1" autocomplete="off" /></label>
      <label>Retention size per partition <input name="retention.bytes" placeholder="such as 10GiB" pattern="-1|[0-9].*[a-zA-Z] *" title="a size with a unit, or -1" autocomplete="off" /></label>
    </div>`}
  <label class="check"><input name="key.index.enable" type="checkbox" value="true" /> Index keys for latest values (prevents adding partitions)</label>
  <label>Other settings <textarea name="others" rows="2" placeholder="name=value, one per line"></textarea></label>`;

/** The settings of a form: its fields that are named after one, and the lines of its field `others`. */
export function newSettingsOf(fields) {
  const settings = new Map(Object.entries(fields).filter(([key, value]) => key.includes(".") && value));
  for (const { key, value } of pairsOf(fields.others, "setting")) {
    if (settings.has(key.trim())) throw new Error(`The setting ${key.trim()} is given twice.`);
    settings.set(key.trim(), value.trim());
  }
  return Object.fromEntries(settings);
}

function keyOf(row) {
  const key = field(row, "key");
  if (key === null) return "";
  const { text, note } = oneLine(key, "auto", 40);
  return `, key ${marks(text)}${note && ` (${note})`}`;
}

const verb = (row) => (row.loses_records === null ? "may lose" : row.loses_records ? "loses" : "loses nothing yet, but later");
const headerOf = (row, key) => row.headers.findLast((header) => header.key === key)?.value;
const queueOf = (row) => headerOf(row, "__dlq.errors.group");

function lossOf({ queue, topic, jobs, is_upper_bound, are_dead_letters }) {
  const number = jobs === null ? "unknown" : `${is_upper_bound ? "up to " : ""}${count(jobs)}`;
  return html`The queue <b>${name(queue)}</b> loses ${are_dead_letters ? "pending dead letters" : "unfinished jobs"} of ${topic}: ${number}`;
}

/** What a previewed change does to queues. Other previews lack these fields. */
const QueueImpact = ({ of: { dropped_jobs = [], queue_problems = [], queues_unchecked } }) => html`
  ${dropped_jobs.map((row) => html`<p class="warning">${lossOf(row)}</p>`)}
  ${queue_problems.map((row) => html`<p class="warning">After this change, ${marks(row.what)}.</p>`)}
  ${queues_unchecked && html`<p class="warning">The effect on queues is unknown: ${marks(queues_unchecked)}</p>`}`;

/** Whether backups can undo a removal, and whether a change ends them. Other previews lack these fields. */
const BackupImpact = ({ of: { undo, undo_by_topics = [], ends_backups } }) => html`
  ${(undo ? [undo] : undo_by_topics).map((row) => html`<p class=${row.possible ? null : "warning"}>${sentence(row.what)}</p>`)}
  ${ends_backups && html`<p class="warning">${sentence(ends_backups)}</p>`}`;

const sentence = (text) => marks(text[0].toUpperCase() + text.slice(1));

/** Keeps a dialog open with the reason if the backup that its preview has promised did not succeed. */
function reportUnsaved(answer, promised) {
  const unsaved = answer.unsaved ?? (promised?.possible && !answer.undo?.possible ? [answer.undo] : []);
  return unsaved[0] ? `The change was made, but ${unsaved.map((row) => row.what).join("; ")}` : answer;
}

/** Offers the topics whose names contain what the user has typed. */
async function suggestTopics(event) {
  const mine = state.dialog;
  const found = await ask(`/api/v1/topics?limit=20&search=${encodeURIComponent(event.target.value)}`).catch(() => ({}));
  mine.suggestions = found.topics;
  redraw();
}

/**
 * Each dialog has a title, a view, a button label and `send(fields, context, isPreview, previewed)`. If it has a
 * `preview`, the first submit only shows the effect, and the second applies it, unless `refuses` holds for the preview.
 * If it has `load`, it cannot be submitted until that request has ended.
 */
const DIALOGS = {
  export: exportDialog,
  produce: produceDialog,
  create: {
    title: () => "New topic",
    button: "Create",
    view: () => html`
      <label>Name <input name="name" required pattern="[a-zA-Z0-9._\\-]+" title="letters, digits, '.', '_' and '-'" autocomplete="off" /></label>
      <label>Partitions <input name="partitions" type="number" min="1" defaultValue="3" required /></label>
      <label>Replication factor <input name="replication" type="number" min="1" placeholder="default: 3, or fewer in a smaller cluster" /></label>
      <${NewSettings} />`,
    async send(fields) {
      const body = { name: fields.name, partitions: numberOf(fields.partitions), replication: numberOf(fields.replication), configs: newSettingsOf(fields) };
      const made = await ask("/api/v1/topics", { method: "POST", body });
      go(topicLink(made.name));
    },
  },
  keyIndex: {
    title: ({ topic }) => `Enable the key index of ${topic.name}`,
    button: "Enable",
    view: () => html`<p>Each replica reads its log once to build the index. No record is changed or deleted. While the index is enabled, partitions cannot be added.</p>`,
    send: (_, { topic }) => ask(topicPath(topic.name), { method: "PATCH", body: { configs: { "key.index.enable": "true" } } }),
  },
  partitions: {
    title: ({ topic }) => `Add partitions to ${topic.name}`,
    button: "Add",
    view: ({ topic }) => html`
      <p>After this change, new records may go to a different partition than older records with the same key. The number of partitions cannot be reduced later.</p>
      <label>Total number of partitions <input name="partitions" type="number" min=${topic.partitions.length + 1} defaultValue=${topic.partitions.length + 1} required /></label>`,
    send: (fields, { topic }) => ask(topicPath(topic.name), { method: "PATCH", body: { partitions: numberOf(fields.partitions) } }),
  },
  settings: {
    title: ({ topic }) => `Change a setting of ${topic.name}`,
    button: "Change",
    preview: (row) => (row.removes ? html`<span class="bad">The topic ${verb(row)} ${row.removes}.</span>` : "The topic loses no records through this change."),
    view: ({ topic }) => html`
      <label>Setting <input name="key" list="settings-known" required placeholder="retention.ms" autocomplete="off" /></label>
      <datalist id="settings-known">
        ${(topic.settings ?? []).filter((row) => row.has_effect).map((row) => html`<option value=${row.name} />`)}
      </datalist>
      <label>Value <input name="value" placeholder="such as 7d or 1GiB; empty for the default" autocomplete="off" /></label>`,
    send: (fields, { topic }, preview) => ask(topicPath(topic.name), { method: "PATCH", body: { configs: { [fields.key]: fields.value || null }, preview } }),
  },
  defaults: {
    title: () => "Change a default of all topics",
    button: "Change",
    isDanger: true,
    preview: ({ topics, unlisted }) => {
      const [shown, total] = [topics.slice(0, 100), topics.length + unlisted];
      if (total === 0) return "No topic loses records through this change.";
      return html`
        Topics that will delete records sooner: <b>${count(total)}</b>
        ${shown.map((row) => html`<br /><b>${row.topic}</b> ${verb(row)} ${row.removes}.`)}
        ${total > shown.length && html`<br />Not shown: ${count(total - shown.length)}`}`;
    },
    view: ({ rows }) => html`
      <label>Setting <input name="key" list="defaults-known" required placeholder="retention.ms" autocomplete="off" /></label>
      <datalist id="defaults-known">${rows.map((row) => html`<option value=${row.name} />`)}</datalist>
      <label>Value <input name="value" placeholder="such as 7d or 1GiB; empty to remove the default" autocomplete="off" /></label>`,
    send: (fields, _, preview) => ask("/api/v1/topic-defaults", { method: "PATCH", body: { configs: { [fields.key]: fields.value || null }, preview } }),
  },
  trim: {
    title: ({ topic }) => `Delete old records of ${topic.name}`,
    button: "Delete records",
    isDanger: true,
    preview: ({ partitions }) => {
      const deleted = sum(partitions, "deleted");
      return deleted ? html`<b>${count(deleted)} records</b> will be deleted from ${count(partitions.length)} partitions.` : "There are no records before this position.";
    },
    view: ({ topic, isCompacted }) => html`
      <p>All records before this position are deleted for all consumers.</p>
      ${isCompacted && html`<p class="warning">This topic is compacted, so its old records can be the current values of their keys.</p>`}
      <${Place} /><${Partition} topic=${topic} />`,
    send: (fields, { topic }, preview) => {
      const body = { to: placeOf(fields), partition: numberOf(fields.partition), preview };
      return ask(`${topicPath(topic.name)}/trim`, { method: "POST", body });
    },
  },
  deleteTopic: {
    title: ({ topic }) => `Delete ${topic.name}`,
    button: "Delete the topic",
    isDanger: true,
    view: ({ topic, document }) => html`
      <p>${document.records === 0 ? "The topic is empty" : html`The topic’s ${known(document.records)} records will be deleted`}${document.groups.length > 0 ? `. Consumer groups that read it: ${count(document.groups.length)}` : ""}.</p>
      <${BackupImpact} of=${document} />
      ${document.queues === null && html`<p class="warning">The queues that read it are unknown.</p>`}
      ${document.queues?.map((row) => html`<p class="warning">The queue <b>${name(row.queue)}</b> reads it. Unfinished records: ${known(row.lag)}</p>`)}
      ${document.dead_letter_queues?.map((row) => html`
        <p class="warning">The queue <b>${name(row.queue)}</b> needs it for its dead letters. Not redriven: ${known(row.pending_dead_letters ?? row.dead_letters)}</p>`)}
      <label>Type the name to confirm <input name="name" required autocomplete="off" /></label>`,
    async send(fields, { topic, document }) {
      if (fields.name !== topic.name) throw new Error(`The name does not match: ${topic.name}`);
      const answer = reportUnsaved(await ask(topicPath(topic.name), { method: "DELETE" }), document.undo);
      if (typeof answer !== "string") go(url("/topics"));
      return answer;
    },
  },
  again: {
    title: () => "Send this record again",
    button: "Send again",
    view: ({ row }) => html`
      <p>A copy with the same key, value and headers is appended to the topic below. All consumers of that topic will receive it.</p>
      ${queueOf(row) && html`<p class="warning">This is a dead letter. To repeat it only for its queue, redrive <a href=${queueLink(queueOf(row))} onClick=${close}>${name(queueOf(row))}</a>.</p>`}
      <p class="quiet">From ${row.topic}, partition ${row.partition}, offset ${count(row.offset)}${keyOf(row)}</p>
      <label>Destination topic <input name="topic" list="topics-found" required defaultValue=${headerOf(row, "__dlq.errors.topic") ?? row.topic} autocomplete="off" onInput=${suggestTopics} /></label>
      <datalist id="topics-found">${(state.dialog.suggestions ?? []).map((topic) => html`<option value=${topic.name} />`)}</datalist>
      <label>Partition <input name="partition" type="number" min="0" placeholder="choose by key, like Kafka’s Java client" /></label>`,
    async send(fields, { row }) {
      const body = { copy_of: { topic: row.topic, partition: row.partition, offset: row.offset }, partition: numberOf(fields.partition) };
      const sent = await ask(`${topicPath(fields.topic.trim())}/records`, { method: "POST", body });
      return `The copy is in partition ${sent.partition} of ${sent.topic}, at offset ${count(sent.offset)}.`;
    },
  },
  seek: {
    title: ({ group }) => `Reset the offsets of ${group.group || "the group"}`,
    button: "Reset",
    preview: ({ partitions, members }) => {
      const [again, skipped] = [sum(partitions, "again"), sum(partitions, "skipped")];
      return html`
        <b>${known(again)} records</b> will be read again, and <b>${known(skipped)}</b> will be skipped.
        ${members > 0 && html`<br /><span class="warning">The group has ${count(members)} active members. Stop them first.</span>`}`;
    },
    view: ({ group }) => {
      const topics = [...new Set(group.partitions.map((row) => row.topic))];
      return html`
        <label>Topic <input name="topic" required list="topics-read" defaultValue=${topics[0] ?? ""} autocomplete="off" /></label>
        <datalist id="topics-read">${topics.map((topic) => html`<option value=${topic} />`)}</datalist>
        <${Place} />`;
    },
    send: (fields, { group }, preview) => {
      const body = { group: group.group, topic: fields.topic, to: placeOf(fields), preview };
      return ask("/api/v1/group/seek", { method: "POST", body });
    },
  },
  deleteGroup: {
    title: ({ group }) => html`Delete the group ${name(group.group)}`,
    button: "Delete the group",
    isDanger: true,
    view: ({ group }) => html`
      <p>The group’s committed offsets are deleted. A consumer that joins later starts without an offset.</p>
      ${group.group !== "" && html`<label>Type the name to confirm <input name="name" required autocomplete="off" /></label>`}`,
    async send(fields, { group }) {
      if ((fields.name ?? "") !== group.group) throw new Error(`The name does not match: ${group.group}`);
      await ask(`/api/v1/group?name=${encodeURIComponent(group.group)}`, { method: "DELETE" });
      go(url("/groups"));
    },
  },
  leaders: {
    title: () => "Elect preferred leaders",
    button: "Elect",
    view: () => html`<p>Leadership of each partition moves to its preferred replica, if that replica is healthy. Writes pause for a few milliseconds.</p>`,
    async send() {
      const { moves } = await ask("/api/v1/leaders", { method: "POST" });
      return moves === 0 ? "No leader needs to move." : `${count(moves)} partitions are changing their leader.`;
    },
  },
};

/** Opens a dialog. `kind` names one of the above, or is one that a page brings along. `context` is what it is about. */
export async function open(kind, context = {}) {
  const dialog = typeof kind === "string" ? DIALOGS[kind] : kind;
  const { load } = dialog;
  const mine = { dialog, context, isBusy: Boolean(load) };
  state.dialog = mine;
  redraw();
  if (!load) return;

  mine.loaded = await load(context).catch((error) => { mine.loadError = error; });
  mine.isBusy = false;
  redraw();
}

function close() {
  state.dialog = null;
  redraw();
}

async function submit(event) {
  event.preventDefault();
  const mine = state.dialog;
  const { dialog } = mine;
  const fields = Object.fromEntries(new FormData(event.target));
  const isPreview = Boolean(dialog.preview) && !mine.preview;
  Object.assign(mine, { isBusy: true, error: null });
  redraw();
  try {
    let answer = await dialog.send(fields, mine.context, isPreview, mine.preview);
    if (!isPreview && answer && mine.preview) answer = reportUnsaved(answer, mine.preview.undo);
    // A preview must not confirm values that were typed while it was being computed.
    const isEdited = JSON.stringify(fields) !== JSON.stringify(Object.fromEntries(new FormData(event.target)));
    if (isPreview) mine.preview = isEdited ? null : answer;
    else if (typeof answer === "string") mine.done = answer;
    else if (state.dialog === mine) state.dialog = null;
    if (!isPreview) refresh();
  } catch (error) {
    mine.error = error;
    // After a conflict, the preview no longer holds.
    if (error.status === 409) mine.preview = null;
  }
  mine.isBusy = false;
  redraw();
}

export function Dialog() {
  const mine = state.dialog;
  if (!mine) return null;
  const { dialog } = mine;
  const isPreviewed = !dialog.preview || mine.preview;
  const isRefused = Boolean(mine.preview && dialog.refuses?.(mine.preview));
  const show = (element) => element && !element.open && element.showModal();
  const changed = () => {
    if (!mine.preview && !mine.error) return;
    Object.assign(mine, { preview: null, error: null });
    redraw();
  };
  return html`
    <dialog ref=${show} onClose=${close} key=${dialog} class=${dialog.isWide ? "wide" : null} aria-labelledby="dialog-title">
      <form onSubmit=${submit} onInput=${changed}>
        <h2 id="dialog-title">${dialog.title(mine.context)}</h2>
        ${mine.done ? html`<p role="status">${mine.done}</p>` : dialog.view(mine.context)}
        ${mine.preview && !mine.done && html`<p class="preview" role="status">${dialog.preview(mine.preview)}</p><${BackupImpact} of=${mine.preview} /><${QueueImpact} of=${mine.preview} />`}
        ${mine.error && html`<${Refusal} error=${mine.error} />`}
        <p class="buttons">
          ${!mine.done && html`<button class=${dialog.isDanger && isPreviewed ? "danger strong" : "strong"} disabled=${mine.isBusy || isRefused}>${isPreviewed ? dialog.button : dialog.previewButton ?? "Preview"}</button>`}
          <button type="button" onClick=${close}>${mine.done ? "Close" : "Cancel"}</button>
        </p>
      </form>
    </dialog>`;
}
