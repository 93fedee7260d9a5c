// The dialog that sends a record. What the user types reaches the node as text, so no number is rounded.

import { ask, count, html } from "./ui.js";
import { redraw, state } from "./state.js";
import { marks, numberOf, pairsOf, topicPath } from "./parts.js";

function remember(name, value) {
  state.dialog[name] = value;
  redraw();
}

/** The choice of encoding the key or the value, if the topic has a subject for it. */
function Encoding({ part }) {
  const schema = state.dialog.loaded?.[part];
  if (!schema) return null;

  const isPlain = state.dialog[`${part}IsPlain`];
  return html`
    <label class="check">
      <input name="${part}_encoded" type="checkbox" checked=${!isPlain} onInput=${(event) => remember(`${part}IsPlain`, !event.target.checked)} />
      Encode this JSON with ${marks(schema.subject)}, version ${schema.version}
    </label>
    ${isPlain && html`<p class="warning">Consumers that expect the schema will fail on plain text.</p>`}
    ${!isPlain && schema.schemaType === "PROTOBUF" && html`<label>Message <input name="${part}_message" placeholder="the schema’s first" /></label>`}`;
}

function schemaOf(part, fields) {
  if (!fields[`${part}_encoded`]) return undefined;

  const { subject, version } = state.dialog.loaded[part];
  return { subject, version, message: fields[`${part}_message`] || undefined };
}

export const produceDialog = {
  title: ({ topic }) => `Send a record to ${topic.name}`,
  button: "Send",
  load: ({ topic }) => ask(`${topicPath(topic.name)}/schemas`),
  view: ({ topic }) => html`
    <label>Key <input name="key" placeholder="none" autocomplete="off" /></label>
    <${Encoding} part="key" />
    <label>Value <textarea name="value" rows="5" disabled=${state.dialog.isTombstone}></textarea></label>
    ${!state.dialog.isTombstone && html`<${Encoding} part="value" />`}
    ${state.dialog.loadError && html`
      <label class="check warning"><input type="checkbox" required /> Send plain text, although the topic may have a schema: ${marks(state.dialog.loadError.message)}</label>`}
    <label class="check">
      <input name="tombstone" type="checkbox" onChange=${(event) => remember("isTombstone", event.target.checked)} /> Send a tombstone (null)
    </label>
    <label>Headers <textarea name="headers" rows="2" placeholder="name=value, one per line"></textarea></label>
    <label>Partition
      <select name="partition"><option value="">choose by key</option>${topic.partitions.map((row) => html`<option>${row.partition}</option>`)}</select>
    </label>`,
  async send(fields, { topic }) {
    const body = {
      key: fields.key || null,
      key_schema: schemaOf("key", fields),
      value: fields.tombstone ? null : fields.value,
      value_schema: schemaOf("value", fields),
      headers: pairsOf(fields.headers, "header"),
      partition: numberOf(fields.partition),
    };

    const sent = await ask(`${topicPath(topic.name)}/records`, { method: "POST", body });
    return `The record was written to partition ${sent.partition}, at offset ${count(sent.offset)}.`;
  },
};
