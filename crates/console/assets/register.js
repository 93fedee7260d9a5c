// The dialog that registers a schema, after the registry has checked its compatibility.

import { ask, html, url } from "./ui.js";
import { go } from "./state.js";
import { marks, pairsOf } from "./parts.js";
import { indented } from "./record.js";

const TYPES = [["AVRO", "Avro"], ["PROTOBUF", "Protobuf"], ["JSON", "JSON Schema"]];

/** The page of a version, or of a subject's latest one. */
export const link = (subject, version) => url(`/schema?${new URLSearchParams(version ? { subject, version } : { subject })}`);

/** Parses lines of the form `name=subject:version`. Version 0 is the latest one. */
const referencesOf = (text) => pairsOf(text, "reference").map(({ key, value }) => {
  const [, subject, version = 0] = value.trim().match(/^(.*?)(?::(\d+))?$/);
  return { name: key.trim(), subject, version: Number(version) };
});

function verdict({ subject, is_compatible, messages, compatibility, latest_version, existing_version }) {
  if (existing_version) return `This schema is already version ${existing_version} of ${marks(subject)}.`;
  if (!is_compatible) {
    return html`<b class="bad">The schema violates the compatibility level ${compatibility}.</b>${messages.map((message) => html`<br />${marks(message)}`)}`;
  }

  if (!latest_version) return `The schema is valid. ${marks(subject)} has no versions to compare it with.`;
  if (compatibility === "NONE") return html`<span class="warning">The schema is valid, but was not compared with any version, because the compatibility level is NONE.</span>`;
  return html`<b class="good">The schema is compatible.</b> The level is ${compatibility}, and the latest version is ${latest_version}.`;
}

/** Its context is the version from which the new one starts, if any. */
export const registerDialog = {
  title: ({ subject }) => (subject ? `New version of ${marks(subject)}` : "Register a schema"),
  button: "Register",
  previewButton: "Check compatibility",
  isWide: true,
  view: ({ subject, schemaType = "AVRO", schema, references = [] }) => html`
    <div class="pair">
      ${!subject && html`<label>Subject <input name="subject" required placeholder="TOPIC-value" autocomplete="off" /></label>`}
      <label>Type <select name="type">${TYPES.map(([type, title]) => html`<option value=${type} defaultSelected=${type === schemaType}>${title}</option>`)}</select></label>
    </div>
    <label>Schema <textarea name="schema" rows="12" required spellcheck=${false} defaultValue=${schema ? indented(schema) : ""}></textarea></label>
    <label>References
      <textarea name="references" rows="2" spellcheck=${false} placeholder="name=subject:version, one per line"
        defaultValue=${references.map((one) => `${one.name}=${one.subject}:${one.version}`).join("\n")}></textarea>
    </label>`,
  preview: verdict,
  refuses: (check) => !check.is_compatible || check.existing_version !== null,
  async send(fields, { subject = fields.subject.trim() }, preview) {
    const body = { subject, schemaType: fields.type, schema: fields.schema, references: referencesOf(fields.references), preview };
    const outcome = await ask("/api/v1/schemas", { method: "POST", body });
    if (preview) return outcome;
    go(link(outcome.subject, outcome.version));
  },
};
