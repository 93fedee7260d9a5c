//! The settings of named listeners, `[listeners.NAME]`, and the checks of every listener's authentication methods.
//!
//! The user chooses the names, so these keys are created when a name first appears. From then on they are handled like
//! the keys of the fixed table.

use floe_broker::api::{AuthenticationMethod, AuthenticationMethods, ListenerId, NamedListener};
use floe_process::failure::CommandError;
use floe_process::nearest::nearest;

use super::Settings;
use super::keys::{self, Key, LISTENER_KEYS};
use super::value::split_address;

/// The maximum number of named listeners of a node.
pub(super) const LISTENERS_MAX: usize = 8;
const NAME_LEN_MAX: usize = 32;

/// The keys of one named listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListenerKeys {
    pub(crate) kafka: &'static Key,
    pub(crate) kafka_advertised: &'static Key,
    pub(crate) client: &'static Key,
    pub(crate) client_advertised: &'static Key,
    pub(crate) tls: &'static Key,
    pub(crate) authentication: &'static Key,
    pub(crate) plain_without_tls: &'static Key,
}

impl ListenerKeys {
    /// Creates the keys of the listener `name`. They are never freed, because a process reads its configuration once.
    pub(super) fn new(name: &str) -> Self {
        let named = |template: Key| -> &'static Key {
            let path: &'static str = template.path.replace("NAME", name).leak();
            Box::leak(Box::new(Key { path, ..template }))
        };
        let [
            kafka,
            kafka_advertised,
            client,
            client_advertised,
            tls,
            authentication,
            plain_without_tls,
        ] = LISTENER_KEYS.map(named);
        Self {
            kafka,
            kafka_advertised,
            client,
            client_advertised,
            tls,
            authentication,
            plain_without_tls,
        }
    }

    /// All keys, in the order of [`LISTENER_KEYS`].
    pub(super) fn all(self) -> [&'static Key; 7] {
        [
            self.kafka,
            self.kafka_advertised,
            self.client,
            self.client_advertised,
            self.tls,
            self.authentication,
            self.plain_without_tls,
        ]
    }

    /// The keys of each port's listen address and advertised address.
    pub(super) fn addresses(self) -> [(&'static Key, &'static Key); 2] {
        [
            (self.kafka, self.kafka_advertised),
            (self.client, self.client_advertised),
        ]
    }
}

/// Splits a path of the form `listeners.NAME.KEY` into the name and the key.
pub(super) fn split_path(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix("listeners.")?.split_once('.')
}

/// The last part of a key's path.
pub(super) fn last_part(key: &Key) -> &'static str {
    key.path.rsplit('.').next().unwrap_or(key.path)
}

/// Checks a listener's name, which must be usable both in TOML and in the name of an environment variable.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let is_valid = name.len() <= NAME_LEN_MAX
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(is_legal)
        && !name.split('_').any(str::is_empty);
    if !is_valid {
        return Err(format!(
            "'{name}' is not a valid listener name; use up to {NAME_LEN_MAX} lowercase letters, \
             digits and single underscores, starting with a letter"
        ));
    }
    if name == "default" || keys::find(&format!("listeners.{name}")).is_some() {
        return Err(format!(
            "the listener name '{name}' is reserved; the default listener is set by the keys of \
             [listeners]"
        ));
    }
    Ok(())
}

/// Explains that a named listener has no key `typed`.
pub(super) fn unknown_key(typed: &str) -> String {
    let known = LISTENER_KEYS.map(|key| last_part(&key));
    match nearest(typed, known) {
        Some(meant) => format!("a listener has no key '{typed}'; did you mean '{meant}'?"),
        None => format!("a listener has no key '{typed}', only {}", known.join(", ")),
    }
}

/// The named listeners, in the order of their indexes.
pub(super) fn named_listeners(settings: &Settings) -> Vec<NamedListener> {
    let listener = |(_, name, keys): (ListenerId, &str, ListenerKeys)| {
        let kafka = settings.optional(keys.kafka_advertised);
        NamedListener {
            name: name.to_owned(),
            kafka_advertised: kafka.or_else(|| settings.optional(keys.kafka)),
            client_listen: settings.optional(keys.client),
            client_advertised: settings.optional(keys.client_advertised),
            authentication: settings.methods(keys.authentication),
            allows_plain_without_tls: settings.flag(keys.plain_without_tls),
        }
    };
    settings.listeners().map(listener).collect()
}

/// The listen address of every Kafka port, starting with that of the default listener.
pub(crate) fn kafka_ports(settings: &Settings) -> Vec<(ListenerId, String)> {
    let named = settings.listeners().map(|(id, _, keys)| (id, keys.kafka));
    let all = std::iter::once((ListenerId::Default, &keys::KAFKA)).chain(named);
    all.filter_map(|(id, key)| Some((id, settings.optional(key)?)))
        .collect()
}

/// The hosts that the named listeners advertise, which the node's certificate must name.
pub fn advertised_hosts(settings: &Settings) -> Vec<&str> {
    let ports = settings
        .listeners()
        .flat_map(|(_, _, keys)| keys.addresses());
    let addresses = ports.filter_map(|(listen, advertised)| {
        split_address(settings.text(advertised)).or(split_address(settings.text(listen)))
    });
    addresses.map(|(host, _)| host).collect()
}

/// Refuses listeners that no client could use as they are configured.
pub(super) fn check(settings: &Settings) -> Result<(), CommandError> {
    check_methods(
        settings,
        &keys::KAFKA_AUTHENTICATION,
        &keys::TLS_KAFKA,
        &keys::KAFKA_PLAIN_WITHOUT_TLS,
    )?;
    for (_, name, keys) in settings.listeners() {
        check_ports(settings, name, keys)?;
        check_methods(
            settings,
            keys.authentication,
            keys.tls,
            keys.plain_without_tls,
        )?;
        let only_plain: AuthenticationMethods = [AuthenticationMethod::Plain].into_iter().collect();
        let has_native_port = !settings.text(keys.client).is_empty();
        if has_native_port && settings.methods(keys.authentication) == only_plain {
            let problem = "native clients do not support plain; add scram";
            return Err(refusal(settings, keys.authentication, problem));
        }
    }
    refuse_shared_addresses(settings)
}

fn check_ports(settings: &Settings, name: &str, keys: ListenerKeys) -> Result<(), CommandError> {
    let is_set = |key: &Key| !settings.text(key).is_empty();
    for (listen, advertised) in keys.addresses() {
        if is_set(advertised) && !is_set(listen) {
            let problem = format!("nothing listens for it, because {} is not set", listen.path);
            return Err(refusal(settings, advertised, &problem)
                .next(settings.args.serve_with(listen.path, "HOST:PORT")));
        }
    }
    if is_set(keys.kafka) || is_set(keys.client) {
        return Ok(());
    }
    Err(
        CommandError::usage(format!("listener '{name}' has no port"))
            .at(format!(
                "set {}, {} or both",
                keys.kafka.path, keys.client.path
            ))
            .next(settings.args.serve_with(keys.kafka.path, "HOST:PORT")),
    )
}

/// Refuses a list of methods that names a method whose prerequisites are missing. `tls` is the listener's TLS mode.
fn check_methods(
    settings: &Settings,
    key: &Key,
    tls: &Key,
    plain_without_tls: &Key,
) -> Result<(), CommandError> {
    use AuthenticationMethod::{Anonymous, Certificate, OAuthBearer, Plain};
    let methods = settings.methods(key);
    if methods == AuthenticationMethods::ANY {
        return Ok(());
    }
    let is_set = |key: &Key| !settings.text(key).is_empty();
    let has_tls = is_set(&keys::TLS_CERT) && settings.text(tls) != "off";
    let with_tls = format!(
        "TLS: set tls.cert and tls.key, and do not set {} to off",
        tls.path
    );
    let carries_tokens = has_tls || settings.flag(&keys::OAUTH_ALLOW_PLAINTEXT);
    let carries_passwords = has_tls || settings.flag(plain_without_tls);
    let with_tls_or_proxy = format!(
        "{with_tls}; behind a proxy that terminates TLS, set {} instead",
        plain_without_tls.path
    );
    let prerequisites = [
        (Certificate, has_tls, with_tls.as_str()),
        (Certificate, is_set(&keys::TLS_CA), "tls.ca"),
        (Plain, carries_passwords, with_tls_or_proxy.as_str()),
        (OAuthBearer, is_set(&keys::OAUTH_ISSUER), "oauth.issuer"),
        (OAuthBearer, carries_tokens, with_tls.as_str()),
    ];
    for (method, is_met, needed) in prerequisites {
        if methods.allows(method) && !is_met {
            let problem = format!("{} needs {needed}", method.name());
            return Err(refusal(settings, key, &problem));
        }
    }
    let only_anonymous: AuthenticationMethods = [Anonymous].into_iter().collect();
    if methods == only_anonymous && settings.flag(&keys::ACCESS_CLOSED) {
        let problem = "access.closed is set, and a closed cluster refuses anonymous clients on every listener";
        return Err(refusal(settings, key, problem));
    }
    Ok(())
}

/// Refuses a port of a named listener that advertises the address of another port, because its clients would be sent
/// to that other port.
fn refuse_shared_addresses(settings: &Settings) -> Result<(), CommandError> {
    let effective = |(listen, advertised): (&'static Key, &'static Key)| {
        let is_advertised = !settings.text(advertised).is_empty();
        let key = if is_advertised { advertised } else { listen };
        let (_, port) = split_address(settings.text(key))?;
        (port != 0 && !settings.text(listen).is_empty()).then_some(key)
    };
    let defaults = super::combinations::DEFAULT_PORTS.into_iter();
    let mut taken: Vec<&Key> = defaults.filter_map(effective).collect();
    let named = settings
        .listeners()
        .flat_map(|(_, _, keys)| keys.addresses());
    for key in named.filter_map(effective) {
        let address = settings.text(key);
        let mut earlier = taken.iter();
        if let Some(other) =
            earlier.find(|other| settings.text(other).eq_ignore_ascii_case(address))
        {
            let problem = format!("{} advertises the same address", other.path);
            return Err(refusal(settings, key, &problem)
                .next(settings.args.serve_with(key.path, "HOST:PORT")));
        }
        taken.push(key);
    }
    Ok(())
}

fn refusal(settings: &Settings, key: &Key, problem: &str) -> CommandError {
    let setting = settings.setting(key);
    CommandError::usage(format!("{} = '{}': {problem}", key.path, setting.text))
        .at(format!("set by {}", setting.source))
        .next("see the settings:  floe config show")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::node::node_config;
    use crate::config::{SettingArgs, load};

    const KAFKA: &str = "listeners.out.kafka=127.0.0.1:9094";

    fn settings(set: &[&str]) -> Result<Settings, CommandError> {
        load(&SettingArgs {
            set: set.iter().map(|&pair| pair.to_owned()).collect(),
            ..SettingArgs::default()
        })
    }

    #[test]
    fn named_listeners_are_indexed_by_name_and_leave_the_default_one_alone() {
        let set = [
            "listeners.out.kafka=0.0.0.0:9094",
            "listeners.out.kafka_advertised=example.com:19092",
            "listeners.out.authentication=SCRAM, anonymous",
            "listeners.admin_1.client=10.0.0.1:9194",
        ];
        let settings = settings(&set).unwrap();
        let config = node_config(&settings).unwrap();
        assert_eq!(config.kafka_advertised.as_deref(), Some("127.0.0.1:9092"));
        let [admin, out] = &config.named_listeners[..] else {
            panic!("two listeners")
        };
        assert_eq!(admin.name, "admin_1");
        assert_eq!(admin.client_listen.as_deref(), Some("10.0.0.1:9194"));
        assert_eq!(admin.kafka_advertised, None);
        assert_eq!(admin.authentication, AuthenticationMethods::ANY);
        assert_eq!(out.kafka_advertised.as_deref(), Some("example.com:19092"));
        assert_eq!(out.authentication.to_string(), "anonymous, scram");
        let ports = [
            (ListenerId::Default, "127.0.0.1:9092".to_owned()),
            (ListenerId::Named(1), "0.0.0.0:9094".to_owned()),
        ];
        assert_eq!(kafka_ports(&settings), ports);
        assert_eq!(advertised_hosts(&settings), ["10.0.0.1", "example.com"]);
    }

    #[test]
    fn a_wrong_listener_is_refused_with_the_cause() {
        let cases: [(&[&str], &str); 18] = [
            (&["listeners.Out.kafka=a:1"], "not a valid listener name"),
            (&["listeners.a__b.kafka=a:1"], "not a valid listener name"),
            (&["listeners.default.kafka=a:1"], "is reserved"),
            (&["listeners.http.kafka=a:1"], "is reserved"),
            (&["listeners.out.kafak=a:1"], "did you mean 'kafka'?"),
            (&["listeners.out.tls=off"], "listener 'out' has no port"),
            (
                &["listeners.out.client_advertised=a:1"],
                "listeners.out.client is not set",
            ),
            (
                &["listeners.out.kafka=0.0.0.0:1"],
                "listeners.out.kafka_advertised",
            ),
            (
                &["listeners.out.kafka=127.0.0.1:9092"],
                "same port as listeners.kafka",
            ),
            (&["listeners.out.kafka=SSL://a:1"], "without a protocol"),
            (
                &["listeners.kafka=IN://a:1,OUT://a:2"],
                "needs a named listener",
            ),
            (&[KAFKA, "listeners.out.kafka_advertised=a:0"], "port 0"),
            (
                &[KAFKA, "listeners.out.kafka_advertised=127.0.0.1:9092"],
                "listeners.kafka advertises the same",
            ),
            (
                &[KAFKA, "listeners.out.authentication=gssapi"],
                "'gssapi' is not an authentication method",
            ),
            (
                &[KAFKA, "listeners.out.authentication="],
                "expected any, or a list of",
            ),
            (
                &[KAFKA, "listeners.out.authentication=scram,plain"],
                "plain needs TLS",
            ),
            (
                &["listeners.kafka_authentication=oauthbearer"],
                "needs oauth.issuer",
            ),
            (
                &[
                    KAFKA,
                    "listeners.out.authentication=anonymous",
                    "access.closed=true",
                ],
                "on every listener",
            ),
        ];
        for (set, words) in cases {
            let refused = settings(set).and_then(|settings| node_config(&settings));
            let text = refused.unwrap_err().message().unwrap();
            assert!(text.contains(words), "{set:?}: {text}");
        }
    }

    #[test]
    fn the_number_of_listeners_is_limited() {
        let pair = |index| format!("listeners.l{index}.kafka=127.0.0.1:0");
        let pairs: Vec<String> = (0..=LISTENERS_MAX).map(pair).collect();
        let pairs: Vec<&str> = pairs.iter().map(String::as_str).collect();
        assert!(node_config(&settings(&pairs[1..]).unwrap()).is_ok());
        let text = settings(&pairs).unwrap_err().message().unwrap();
        assert!(text.contains("at most 8 named listeners"), "{text}");
    }
}
