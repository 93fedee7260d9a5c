//! Parses and validates configuration values, including sizes and durations with units.

use std::net::Ipv6Addr;

use floe_broker::api::{AuthenticationMethod, AuthenticationMethods};
pub(crate) use floe_model::units::{parse_bytes, parse_duration, show_bytes, show_ms};

/// The type of a key's value, with its valid range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// Text or nothing.
    OptionalText,
    /// `host:port`.
    Address,
    /// `host:port` or nothing.
    OptionalAddress,
    /// `true` or `false`.
    Bool,
    /// `true`, `false` or nothing.
    OptionalBool,
    /// A whole number in this range, both ends included.
    Integer(u64, u64),
    /// A size with a unit, between these bounds in bytes.
    Bytes(u64, u64),
    /// A duration with a unit, between these bounds in milliseconds.
    Time(u64, u64),
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A list of `NODE_ID@HOST:PORT`.
    Seeds,
    /// A level, or directives as `info,floe_raft=debug`.
    LogFilter,
    /// `any`, or a list of authentication methods.
    Authentication,
}

impl Kind {
    /// For the documentation.
    pub(crate) fn describe(self) -> String {
        match self {
            Self::Text => "text".to_owned(),
            Self::OptionalText => "text or empty".to_owned(),
            Self::Address => "host:port".to_owned(),
            Self::OptionalAddress => "host:port or empty".to_owned(),
            Self::Bool => "true or false".to_owned(),
            Self::OptionalBool => "true, false or empty".to_owned(),
            Self::Integer(min, max) => format!("number, {min} to {max}"),
            Self::Bytes(min, max) => {
                format!("size, {} to {}", show_bytes(min), show_bytes(max))
            }
            Self::Time(min, max) => format!("time, {} to {}", show_ms(min), show_ms(max)),
            Self::Choice(words) => words.join(" or "),
            Self::Seeds => "list of NODE_ID@HOST:PORT".to_owned(),
            Self::LogFilter => LOG_FILTERS.to_owned(),
            Self::Authentication => format!("any, or a list of {}", AuthenticationMethods::ANY),
        }
    }

    /// Checks `text` and reads it.
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        match self {
            Self::Text if text.is_empty() => Err("must not be empty".to_owned()),
            Self::Text | Self::OptionalText => Ok(Value::Text(text.to_owned())),
            Self::OptionalAddress | Self::OptionalBool if text.is_empty() => {
                Ok(Value::Text(String::new()))
            }
            Self::Address | Self::OptionalAddress => {
                check_address(text).map(|()| Value::Text(text.to_owned()))
            }
            Self::Bool | Self::OptionalBool => match text {
                "true" => Ok(Value::Bool(true)),
                "false" => Ok(Value::Bool(false)),
                _ => Err("expected true or false".to_owned()),
            },
            Self::Integer(min, max) => {
                let number = text
                    .parse()
                    .map_err(|_| "expected a whole number".to_owned())?;
                in_range(number, min, max, |n| n.to_string()).map(Value::Number)
            }
            Self::Bytes(min, max) => {
                in_range(parse_bytes(text)?, min, max, show_bytes).map(Value::Number)
            }
            Self::Time(min, max) => {
                let ms = u64::try_from(parse_duration(text)?.as_millis()).unwrap_or(u64::MAX);
                in_range(ms, min, max, show_ms).map(Value::Number)
            }
            Self::Choice(words) if words.contains(&text) => Ok(Value::Text(text.to_owned())),
            Self::Choice(words) => Err(format!("expected {}", words.join(" or "))),
            Self::Seeds => parse_seeds(text).map(Value::Seeds),
            Self::LogFilter => parse_log_filter(text).map(Value::Text),
            Self::Authentication => parse_methods(text).map(Value::Methods),
        }
    }
}

/// A checked value. Sizes are bytes, times are milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Text, an address or a filter.
    Text(String),
    /// A switch.
    Bool(bool),
    /// A count, bytes or milliseconds.
    Number(u64),
    /// Node ids and peer addresses.
    Seeds(Vec<(u32, String)>),
    /// The authentication methods of a listener.
    Methods(AuthenticationMethods),
}

fn in_range(number: u64, min: u64, max: u64, show: fn(u64) -> String) -> Result<u64, String> {
    if (min..=max).contains(&number) {
        Ok(number)
    } else {
        Err(format!("must be {} to {}", show(min), show(max)))
    }
}

/// The supported log levels. `trace` is missing because release builds compile out `trace` events.
const LOG_LEVELS: [&str; 5] = ["off", "error", "warn", "info", "debug"];
const LOG_FILTERS: &str =
    "off, error, warn, info, debug or directives such as info,floe_raft=debug";

/// Validates a log filter. Every directive must end with a log level, because `EnvFilter` would accept a misspelt
/// level as a module name.
pub fn parse_log_filter(text: &str) -> Result<String, String> {
    let mut levels = text.split(',').map(|directive| {
        let (_, level) = directive.rsplit_once('=').unwrap_or(("", directive));
        level.trim().to_lowercase()
    });
    let is_filter = levels.all(|level| LOG_LEVELS.contains(&level.as_str()))
        && tracing_subscriber::EnvFilter::try_new(text).is_ok();
    match is_filter {
        true => Ok(text.to_owned()),
        false => Err(format!("expected {LOG_FILTERS}")),
    }
}

fn parse_methods(text: &str) -> Result<AuthenticationMethods, String> {
    if text.eq_ignore_ascii_case("any") {
        return Ok(AuthenticationMethods::ANY);
    }
    let method = |word: &str| {
        let word = word.trim();
        let mut all = AuthenticationMethod::ALL.into_iter();
        let found = all.find(|method| method.name().eq_ignore_ascii_case(word));
        found.ok_or_else(|| {
            let expected = Kind::Authentication.describe();
            format!("'{word}' is not an authentication method; expected {expected}")
        })
    };
    text.split(',').map(method).collect()
}

/// Splits `host:port`; the host may be an IPv6 address in brackets.
pub fn split_address(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || (host.contains(':') && !bracketed) {
        return None;
    }
    Some((host, port.parse().ok()?))
}

/// Whether `text` has a placeholder that a shell or template engine should have replaced.
pub(crate) fn has_placeholder(text: &str) -> bool {
    let mut after_dollar = text.split('$').skip(1);
    let is_variable =
        |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c));
    after_dollar.any(is_variable) || text.contains("{{")
}

fn check_address(text: &str) -> Result<(), String> {
    if has_placeholder(text) {
        return Err(
            "expected host:port; Floe does not expand variables, so substitute the value first"
                .to_owned(),
        );
    }
    if text.contains(',') {
        return Err(
            "expected one host:port, not a list; a further address needs a named listener, \
                    such as [listeners.external]"
                .to_owned(),
        );
    }
    if text.contains("://") {
        return Err("expected host:port, without a protocol or a listener name".to_owned());
    }
    match split_address(text) {
        Some((host, _)) if is_host(host) => Ok(()),
        Some((host, _)) => Err(format!(
            "expected host:port, and '{host}' is not a host name or IP address"
        )),
        None => Err(
            "expected host:port, with a port up to 65535 and an IPv6 address in brackets"
                .to_owned(),
        ),
    }
}

/// Whether `host` is a valid host name or IP address. Underscores are accepted although DNS host names may not
/// contain them, because container runtimes resolve such names.
fn is_host(host: &str) -> bool {
    let is_name = |name: &str| {
        name.chars()
            .all(|c| c.is_alphanumeric() || "-._".contains(c))
    };
    match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(inner) => {
            let (ip, zone) = inner.split_once('%').unwrap_or((inner, ""));
            ip.parse::<Ipv6Addr>().is_ok() && is_name(zone)
        }
        // Accept the wildcard `*` here, because a later check refuses it with a more specific error.
        None => host == "*" || is_name(host),
    }
}

fn parse_seeds(text: &str) -> Result<Vec<(u32, String)>, String> {
    let parts = text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty());
    let seed = |part: &str| {
        let (id, addr) = part.split_once('@')?;
        let id: u32 = id
            .parse()
            .ok()
            .filter(|&id| id > 0 && i32::try_from(id).is_ok())?;
        check_address(addr).ok()?;
        Some((id, addr.to_owned()))
    };
    parts
        .map(|part| seed(part).ok_or_else(|| format!("'{part}' is not NODE_ID@HOST:PORT")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_must_be_a_name_or_an_ip_address() {
        for good in [
            "db-1.example.com.:1",
            "stack_floe_1:1",
            "[fe80::1%eth0]:1",
            "10.0.0.1:1",
        ] {
            assert!(Kind::Address.parse(good).is_ok(), "{good}");
        }
        for (bad, words) in [
            ("${HOSTNAME}:9092", "does not expand variables"),
            ("$(POD_NAME).floe:9092", "does not expand variables"),
            ("$HOSTNAME:9092", "does not expand variables"),
            ("{{ host }}:9092", "does not expand variables"),
            ("a,b:9092", "not a list"),
            ("a:9092,b:9092", "not a list"),
            ("%H:9092", "not a host name"),
            ("db 1:9092", "not a host name"),
            ("user@db1:9092", "not a host name"),
            ("[db1]:9092", "not a host name"),
        ] {
            let error = Kind::Address.parse(bad).unwrap_err();
            assert!(error.contains(words), "{bad}: {error}");
        }
        assert!(Kind::Seeds.parse("1@${HOSTNAME}:9292").is_err());
    }

    #[test]
    fn values_outside_their_range_or_form_are_refused() {
        assert_eq!(Kind::Integer(1, 5).parse("5"), Ok(Value::Number(5)));
        assert_eq!(
            Kind::Integer(1, 5).parse("6"),
            Err("must be 1 to 5".to_owned())
        );
        assert_eq!(
            Kind::Time(10, 1000).parse("2s"),
            Err("must be 10ms to 1s".to_owned())
        );
        for good in ["127.0.0.1:0", "[::1]:9192", "host:1"] {
            assert!(Kind::Address.parse(good).is_ok(), "{good}");
        }
        for bad in ["", "host", ":1", "::1:9192", "host:99999", "host:"] {
            assert!(Kind::Address.parse(bad).is_err(), "{bad}");
        }
        let seeds = Kind::Seeds.parse("1@a:1, 2@b:2");
        let expected = vec![(1, "a:1".to_owned()), (2, "b:2".to_owned())];
        assert_eq!(seeds, Ok(Value::Seeds(expected)));
        for bad in ["a:1", "0@a:1", "1@a", "x@a:1"] {
            assert!(Kind::Seeds.parse(bad).is_err(), "{bad}");
        }
        assert!(Kind::LogFilter.parse("info,floe_raft=debug").is_ok());
        for bad in [
            "loud=maybe=x",
            "inf",
            "trace",
            "info,floe_raft",
            "info,",
            "",
        ] {
            assert!(Kind::LogFilter.parse(bad).is_err(), "{bad}");
        }
    }
}
