//! Finds stored ACLs that can never match, and nodes that accept other tokens than the rest.

mod connections;

use std::collections::{BTreeMap, BTreeSet};

use floe_access::{Access, Acl, Operation, TokenSettings, TokenVerifier, UserName};
use floe_metadata::State;
use floe_model::NodeId;
use floe_model::ordering::OrderBy as _;
use floe_rpc::FindingReport;

use super::Security;
use crate::features::security::changes::pattern;
use crate::report::findings::{Findings, Subject};
use crate::report::message::Message;
use crate::report::wording::{choose, listed, nodes};

/// How many ACLs a finding names. The remaining ones are only counted.
const NAMED_MAX: usize = 5;

/// The stored ACLs that can never match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IneffectiveAcls {
    /// The version of the users and ACLs that was searched.
    pub(crate) version: u64,
    pub(crate) count: usize,
    /// The first few of them, each with its cause.
    pub(crate) first: Vec<String>,
}

/// Nodes whose single sign-on settings differ from those of the largest group of nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TokenMismatch {
    deviating: Vec<NodeId>,
    others: Vec<NodeId>,
    /// The names of the settings.
    settings: Vec<String>,
}

pub(super) fn check(security: &Security, state: &State, found: &mut Findings) {
    let core = &security.core;
    let mut findings = mismatches(settings_by_node(security, state));
    let verifier = core.config.tokens.as_deref();
    if verifier.is_some_and(|verifier| verifier.has_reload_failed() && !verifier.has_keys()) {
        findings.push(jwks_unavailable(core.config.node_id));
    }
    // Every scrape of the metrics computes the findings, and there can be 100,000 ACLs.
    let mut acls = security.ineffective_acls.lock();
    if acls.version != state.access().version() {
        *acls = search(state.access(), verifier);
    }
    findings.extend((acls.count > 0).then(|| ineffective_acls(&acls)));
    drop(acls);
    found.add(Subject::Access, findings);
    found.add(Subject::Connections, connections::check(core, state));
}

fn search(access: &Access, verifier: Option<&dyn TokenVerifier>) -> IneffectiveAcls {
    let lacks_groups = verifier.is_some_and(|verifier| !verifier.has_groups());
    let is_group = |name: &UserName| name.is_group() && access.user(name).is_none();
    let mut found = IneffectiveAcls {
        version: access.version(),
        ..IneffectiveAcls::default()
    };
    for acl in access.acls() {
        let cause = match access.check_acl(&acl, verifier.is_some()) {
            Err(error) => error.to_string(),
            Ok(()) if lacks_groups && acl.user.as_ref().is_some_and(is_group) => {
                "oauth.groups_claim is not set".to_owned()
            }
            Ok(()) => continue,
        };
        found.count += 1;
        if found.first.len() < NAMED_MAX {
            found.first.push(format!("{} ({cause})", describe(&acl)));
        }
    }
    found
}

fn describe(acl: &Acl) -> String {
    let user = acl.user.as_ref().map_or("*", UserName::as_str);
    let operation = acl.operation.map_or("All", Operation::name);
    let text = format!(
        "{:?} {user} {operation} on {}",
        acl.permission,
        pattern(acl)
    );
    // Stored names may contain control characters.
    text.replace(char::is_control, "?")
}

/// The running nodes that report their settings, grouped by those settings.
fn settings_by_node(security: &Security, state: &State) -> BTreeMap<TokenSettings, Vec<NodeId>> {
    let core = &security.core;
    let mut groups: BTreeMap<TokenSettings, Vec<NodeId>> = BTreeMap::new();
    let all = state.nodes().map(|node| node.registration.node_id);
    for node in all.filter(|&node| core.is_alive(node)) {
        let facts = match node == core.config.node_id {
            true => Some(security.token_facts()),
            false => core
                .cluster
                .peer_facts
                .get(node)
                .and_then(|heard| heard.facts.tokens),
        };
        if let Some(facts) = facts {
            groups.entry(facts.settings).or_default().push(node);
        }
    }
    groups
}

fn mismatches(groups: BTreeMap<TokenSettings, Vec<NodeId>>) -> Vec<FindingReport> {
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.order_by_key(|(_, nodes)| (std::cmp::Reverse(nodes.len()), nodes.first().copied()));
    let Some(((usual, others), rest)) = groups.split_first() else {
        return Vec::new();
    };
    let mismatch = |(settings, deviating): &(TokenSettings, Vec<NodeId>)| {
        let names: BTreeSet<&String> = usual.keys().chain(settings.keys()).collect();
        let differing = names
            .into_iter()
            .filter(|&name| usual.get(name) != settings.get(name));
        let mismatch = TokenMismatch {
            deviating: deviating.clone(),
            others: others.clone(),
            settings: match usual.is_empty() || settings.is_empty() {
                true => vec!["oauth.issuer".to_owned()],
                false => differing.cloned().collect(),
            },
        };
        mismatch.message().warning("token_settings_differ", None)
    };
    rest.iter().map(mismatch).collect()
}

impl TokenMismatch {
    pub(super) fn message(&self) -> Message {
        Message {
            what: format!(
                "{} on {} {} from {}, so these nodes do not accept the same tokens",
                listed(&self.settings),
                nodes(&self.deviating),
                choose(self.settings.len(), "differs", "differ"),
                nodes(&self.others)
            ),
            advice: "give every node the same oauth settings and key file, and restart the nodes whose settings changed".to_owned(),
            command: None,
        }
    }
}

fn jwks_unavailable(node: NodeId) -> FindingReport {
    Message::new(
        format!(
            "node {node} accepts no tokens, because it has no keys that are younger than oauth.jwks_max_age"
        ),
        "restore the node's access to the identity provider, or put the keys into oauth.jwks_file",
    ).error("jwks_unavailable", Some(node))
}

fn ineffective_acls(acls: &IneffectiveAcls) -> FindingReport {
    let mut named = acls.first.clone();
    if acls.count > named.len() {
        named.push(format!("{} more", acls.count - named.len()));
    }
    let noun = choose(acls.count, "ACL", "ACLs");
    Message {
        what: format!("{} {noun} can never match a request: {}", acls.count, listed(&named)),
        advice: "add the ACLs that were intended, and delete these with floe acl remove; to list all ACLs".to_owned(),
        command: Some("floe acl list".to_owned()),
    }.warning("ineffective_acls", None)
}
