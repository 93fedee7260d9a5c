// The dialogs that change users and ACLs.

import { ask, html } from "./ui.js";
import { redraw, state } from "./state.js";
import { marks } from "./parts.js";

/** The operations that apply to each type of resource. */
const OPERATIONS = {
  topic: ["Read", "Write", "Create", "Delete", "Alter", "Describe", "DescribeConfigs", "AlterConfigs"],
  group: ["Read", "Delete", "Describe", "DescribeConfigs", "AlterConfigs"],
  "transactional-id": ["Write", "Describe"],
  cluster: ["Create", "Delete", "Alter", "Describe", "DescribeConfigs", "AlterConfigs", "ClusterAction", "IdempotentWrite"],
};

const userPath = (user) => `/api/v1/user?name=${encodeURIComponent(user)}`;

/** Sends a change, and drops the list's further pages, which no refresh would update. */
async function change(method, path, body) {
  const answer = await ask(path, { method, body });
  state.own.more = null;
  return answer;
}

const Passwords = () => html`
  <label>Password <input name="password" type="password" required autocomplete="new-password" /></label>
  <label>Repeat the password <input name="repeated" type="password" required autocomplete="new-password" /></label>`;

function passwordOf({ password, repeated }) {
  if (password !== repeated) throw new Error("The passwords do not match.");
  return password;
}

/** The resource and the host of an ACL. */
export const Scope = ({ acl }) => html`
  ${acl.resource === "cluster" ? "cluster" : html`<span class="quiet">${acl.resource}${acl.pattern === "prefixed" ? " prefix" : ""}</span> ${marks(acl.name)}`}
  ${acl.from !== "*" && html` <span class="quiet">from host</span> ${acl.from}`}`;

function AclFields() {
  const resource = state.dialog.resource ?? "topic";
  const choose = (event) => {
    state.dialog.resource = event.target.value;
    redraw();
  };
  return html`
    <div class="pair">
      <label>Permission <select name="permission"><option>allow</option><option>deny</option></select></label>
      <label>Principal <input name="user" required placeholder="user, Group:name or *" autocomplete="off" /></label>
    </div>
    <label>Resource type <select name="resource" onChange=${choose}>${Object.keys(OPERATIONS).map((kind) => html`<option>${kind}</option>`)}</select></label>
    ${resource !== "cluster" && html`
      <div class="pair">
        <label>Match <select name="pattern"><option value="literal">the exact name</option><option value="prefixed">a prefix</option></select></label>
        <label>Name <input name="name" required placeholder="one name, or *" autocomplete="off" /></label>
      </div>`}
    <fieldset class="buttons" key=${resource}>
      <legend>Operations</legend>
      ${[...OPERATIONS[resource], "All"].map((operation) => html`<label class="check"><input type="checkbox" name=${operation} /> ${operation}</label>`)}
    </fieldset>
    <label>Client address <input name="from" placeholder="any, or such as 10.0.0.0/8" autocomplete="off" /></label>
    ${state.document.without_rules === "allow" && html`<p class="warning">The first ACL of a resource closes it to all users without an allow ACL.</p>`}`;
}

export const accessDialogs = {
  createUser: {
    title: () => "New user",
    button: "Create",
    view: () => html`
      <label>Name <input name="user" required autocomplete="off" /></label>
      <${Passwords} />
      <label class="check"><input name="superuser" type="checkbox" /> Superuser, who bypasses all ACLs</label>`,
    send: (fields) => change("POST", "/api/v1/users", { user: fields.user.trim(), password: passwordOf(fields), superuser: Boolean(fields.superuser) }),
  },
  password: {
    title: ({ user }) => `Change the password of ${marks(user)}`,
    button: "Change",
    view: () => html`<p>New connections need the new password. Existing connections stay open.</p><${Passwords} />`,
    async send(fields, { user }) {
      await change("PATCH", userPath(user), { password: passwordOf(fields) });
      return "The password was changed.";
    },
  },
  superuser: {
    title: ({ user, superuser }) => (superuser ? `Revoke the superuser status of ${marks(user)}` : `Make ${marks(user)} a superuser`),
    button: "Confirm",
    isDanger: true,
    view: ({ superuser }) => html`<p>${superuser ? "The user keeps only the access that ACLs grant." : "A superuser bypasses all ACLs, and can change every other user."}</p>`,
    send: (_, { user, superuser }) => change("PATCH", userPath(user), { superuser: !superuser }),
  },
  deleteUser: {
    title: ({ user }) => `Delete the user ${marks(user)}`,
    button: "Delete the user",
    isDanger: true,
    view: () => html`
      <p>The user’s connections are closed, and the user’s allow ACLs are removed.</p>
      <label>Type the name to confirm <input name="name" required autocomplete="off" /></label>`,
    send(fields, { user }) {
      if (marks(fields.name) !== marks(user)) throw new Error(`The name does not match: ${user}`);
      return change("DELETE", userPath(user));
    },
  },
  addAcls: {
    title: () => "New ACL",
    button: "Add",
    view: AclFields,
    async send(fields) {
      const { user, permission, resource, pattern = "literal", name = "kafka-cluster", from } = fields;
      const operations = fields.All ? ["All"] : OPERATIONS[resource].filter((operation) => fields[operation]);
      if (operations.length === 0) throw new Error("Select at least one operation.");
      const add = operations.map((operation) => ({ user, permission, operation, resource, pattern, name, from: from.trim() || "*" }));
      const { warnings } = await change("PATCH", "/api/v1/acls", { add });
      return warnings.length > 0 ? marks(`The ACL was added, but check it: ${warnings.join("; ")}.`) : null;
    },
  },
  removeAcl: {
    title: () => "Remove this ACL",
    button: "Remove",
    isDanger: true,
    view: (acl) => html`
      <p><b>${marks(acl.user)}</b>: ${acl.permission} ${acl.operation} on <${Scope} acl=${acl} /></p>
      ${acl.permission === "deny" && html`<p class="warning">Removing a deny ACL can give the principal more access.</p>`}
      ${state.document.without_rules === "allow" && html`<p class="warning">If this is the resource’s last ACL, the resource becomes open to every user.</p>`}`,
    send: (_, acl) => change("PATCH", "/api/v1/acls", { remove: [acl] }),
  },
};
