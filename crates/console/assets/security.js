// The lists of users, ACLs and quotas.

import { count, html, url } from "./ui.js";
import { Command, bytes, marks } from "./parts.js";
import { Scope, accessDialogs } from "./access.js";
import { open } from "./changes.js";
import { List } from "./topics.js";

const TABS = [["users", "Users"], ["acls", "ACLs"], ["quotas", "Quotas"]];

/** The meaning of each value of the API's field `access`. */
const ACCESS = {
  open: "This cluster does not require authentication, and does not enforce ACLs. Every client has full access.",
  prepared: "Clients can authenticate, but anonymous clients are still accepted, and ACLs are not enforced.",
  closed: "This cluster requires authentication and enforces ACLs.",
};

function AccessNote({ document }) {
  const { access, without_rules } = document;
  if (!access) return null;
  const rest = access === "closed" && without_rules === "allow" ? " A resource without ACLs is open to every user." : "";
  return html`<p class=${access === "closed" ? "quiet" : "warning"}>${ACCESS[access]}${rest}</p>`;
}

const Action = ({ dialog, row, text }) => html`<button class="plain" onClick=${() => open(accessDialogs[dialog], row)}>${text} …</button>`;

/** A list with its buttons, or with the `floe` command that changes it if the console cannot. */
function Rows({ list: { kind, noun, columns, command, create, actions }, cluster, document, query }) {
  // Until the cluster requires authentication, the console is an anonymous client.
  const isEditable = create && cluster?.allows.changes && document.access === "closed";
  const buttons = { title: "Actions", number: true, cell: (row) => html`<span class="buttons">${actions(row)}</span>` };
  return html`
    <${List} kind=${kind} noun=${noun} columns=${isEditable ? [...columns, buttons] : columns} rowKey=${(row) => JSON.stringify(row)}
      empty=${query.get("search") ? `No matching ${noun}.` : `There are no ${noun}.`}>
      ${isEditable && html`<button onClick=${() => open(accessDialogs[create.dialog])}>${create.text} …</button>`}
    <//>
    ${!isEditable && html`
      <p class="quiet">
        ${create && "Editing here needs a cluster that requires authentication, and the node setting http.changes. "}
        To change ${noun}, see <${Command} text=${command} />
      </p>`}`;
}

const listPage = ({ kind, title, ...list }) => ({
  title: () => title,
  source: (_, query) => `/api/v1/${kind}?search=${encodeURIComponent(query.get("search") ?? "")}`,
  changesRarely: true,
  view: ({ cluster, document, query }) => html`
    <h1>${title}</h1>
    <nav class="tabs" aria-label="Security">
      ${TABS.map(([tab, text]) => html`<a href=${url(`/${tab}`)} aria-current=${tab === kind ? "page" : null}>${text}</a>`)}
    </nav>
    ${document && html`
      <${AccessNote} document=${document} />
      <${Rows} list=${{ kind, ...list }} cluster=${cluster} document=${document} query=${query} />`}`,
});

export const users = listPage({
  kind: "users", title: "Users", noun: "users", command: "floe user --help",
  create: { dialog: "createUser", text: "New user" },
  actions: (row) => html`
    <${Action} dialog="password" row=${row} text="Password" />
    <${Action} dialog="superuser" row=${row} text=${row.superuser ? "Demote" : "Promote"} />
    <${Action} dialog="deleteUser" row=${row} text="Delete" />`,
  columns: [
    { title: "User", cell: (row) => html`<a href=${url(`/acls?search=${encodeURIComponent(row.user)}`)} title="Search the ACLs for this name">${marks(row.user)}</a>` },
    { title: "Superuser", cell: (row) => (row.superuser ? "yes" : "no") },
    { title: "Password mechanisms", wide: 1, cell: (row) => row.mechanisms.join(", ") || html`<span class="quiet">no password</span>` },
  ],
});

export const acls = listPage({
  kind: "acls", title: "ACLs", noun: "ACLs", command: "floe acl --help",
  create: { dialog: "addAcls", text: "New ACL" },
  actions: (row) => html`<${Action} dialog="removeAcl" row=${row} text="Remove" />`,
  columns: [
    { title: "Principal", cell: (row) => marks(row.user) },
    { title: "Permission", cell: (row) => html`<span class="words ${row.permission === "deny" ? "bad" : ""}">${row.permission} ${row.operation}</span>` },
    { title: "Resource", cell: (row) => html`<${Scope} acl=${row} />` },
  ],
});

function entity(row) {
  const parts = [["user", row.user], ["client id", row.client_id], ["address", row.address]].filter(([, name]) => name !== null);
  return parts.map(([kind, name], index) => html`${index > 0 && ", "}<span class="quiet">${kind}</span> ${marks(name)}`);
}

function limit({ quota, limit }) {
  if (quota === "request_percentage") return `${count(limit)} %`;
  return quota.endsWith("_byte_rate") ? html`<span title=${`${count(limit)} bytes per second`}>${bytes(limit)}/s</span>` : `${count(limit)}/s`;
}

export const quotas = listPage({
  kind: "quotas", title: "Quotas", noun: "quotas", command: "floe quota --help",
  columns: [
    { title: "Applies to", cell: entity },
    { title: "Quota", cell: (row) => row.quota },
    { title: "Limit", number: true, cell: limit },
  ],
});
