//! Precedence, provenance and refusals.

use std::os::unix::ffi::OsStringExt as _;

use super::super::keys;
use super::*;

fn with(file: &str, env: &[(&str, &str)], set: &[&str]) -> Result<Settings, CommandError> {
    let mut settings = Settings::defaults();
    if !file.is_empty() {
        settings.add_file(Path::new("node.toml"), file)?;
    }
    let env = env
        .iter()
        .map(|(name, text)| ((*name).to_owned(), (*text).into()));
    settings.add_env(env)?;
    settings.add_flags(&SettingArgs {
        set: set.iter().map(|&pair| pair.to_owned()).collect(),
        ..SettingArgs::default()
    })?;
    Ok(settings)
}

fn source(settings: &Settings, key: &Key) -> String {
    settings.by_path[key.path].source.to_string()
}

#[test]
fn a_flag_beats_the_environment_beats_the_file_beats_the_default() {
    let file = "[node]\nid = 2\nrack = \"a\"\n[limits]\ntail_memory = \"2 MiB\"\n";
    let env = [
        ("FLOE_NODE__ID", "3"),
        ("FLOE_NODE__RACK", "b"),
        ("HOME", "/x__y"),
    ];
    let settings = with(file, &env, &["node.id=4"]).unwrap();
    assert_eq!(settings.number(&keys::NODE_ID), 4);
    assert_eq!(source(&settings, &keys::NODE_ID), "command line");
    assert_eq!(settings.text(&keys::NODE_RACK), "b");
    assert_eq!(source(&settings, &keys::NODE_RACK), "FLOE_NODE__RACK");
    assert_eq!(settings.number(&keys::TAIL_MEMORY), 2 << 20);
    assert_eq!(source(&settings, &keys::TAIL_MEMORY), "node.toml:5");
    assert_eq!(source(&settings, &keys::HTTP), "default");
}

#[test]
fn a_named_listener_is_merged_from_all_layers() {
    let file = "[listeners.my_net]\nkafka = \"a:1\"\nclient = \"a:2\"\n";
    let env = [("FLOE_LISTENERS__MY_NET__CLIENT", "a:3")];
    let settings = with(file, &env, &["listeners.my_net.tls=off"]).unwrap();
    let [(_, "my_net", listener)] = settings.listeners().collect::<Vec<_>>()[..] else {
        panic!("one listener")
    };
    assert_eq!(source(&settings, listener.kafka), "node.toml:2");
    assert_eq!(settings.text(listener.client), "a:3");
    assert_eq!(
        source(&settings, listener.client),
        listener.client.env_name()
    );
    assert_eq!(source(&settings, listener.tls), "command line");
    assert_eq!(source(&settings, listener.authentication), "default");
    assert_eq!(settings.iter().count(), KEYS.len() + 7);
    let refused = with("[listeners.out]\nport = 1\n", &[], &[]).unwrap_err();
    let text = refused.message().unwrap();
    assert!(
        text.contains("no key 'port'") && text.contains("node.toml:2"),
        "{text}"
    );
}

#[test]
fn the_long_variable_beats_the_short_one() {
    let env = [("FLOE_LOG__LEVEL", "warn"), ("FLOE_LOG", "debug")];
    let settings = with("", &env, &[]).unwrap();
    assert_eq!(settings.text(&keys::LOG_LEVEL), "warn");
    let settings = with("", &env[1..], &[]).unwrap();
    assert_eq!(settings.text(&keys::LOG_LEVEL), "debug");
}

#[test]
fn a_variable_that_is_no_text_is_refused_by_its_name() {
    let set = |name: &str| {
        let text = OsString::from_vec(b"\xff".to_vec());
        Settings::defaults().add_env([(name.to_owned(), text)])
    };
    let refused = set("FLOE_NODE__RACK").unwrap_err().message().unwrap();
    assert!(refused.contains("FLOE_NODE__RACK"), "{refused}");
    assert!(set("SOMEBODY_ELSES").is_ok());
}

#[test]
fn a_file_that_is_missing_or_empty_is_not_passed_over() {
    let path = Path::new("/etc/floe.toml");
    let missing = std::io::Error::from(std::io::ErrorKind::NotFound);
    let text = unreadable(path, &missing, false).message().unwrap();
    assert!(text.contains("floe serve --config FILE"), "{text}");
    let text = unreadable(path, &missing, true).message().unwrap();
    assert!(text.contains("unset FLOE_CONFIG"), "{text}");
    let empty = |text: &str| Settings::defaults().add_file(path, text);
    let refused = empty(" \n").unwrap_err().message().unwrap();
    assert!(refused.contains("/etc/floe.toml sets nothing"), "{refused}");
    assert!(
        empty("# The first of three no").is_err(),
        "cut off in a comment"
    );
    assert!(empty("# all defaults\n").is_ok());
}

#[test]
fn what_names_no_key_or_holds_no_value_is_refused_with_its_place() {
    let message = |outcome: Result<Settings, CommandError>| outcome.unwrap_err().message().unwrap();
    let text = message(with("[node]\nidd = 1\n", &[], &[]));
    assert!(text.contains("node.toml:2: unknown key node.idd"), "{text}");
    assert!(text.contains("did you mean 'node.id'?"), "{text}");
    let text = message(with("", &[("FLOE_STORAGE__DATADIR", "x")], &[]));
    assert!(text.contains("storage.data_dir"), "{text}");
    let text = message(with("", &[], &["node.id"]));
    assert!(text.contains("SECTION.KEY=VALUE"), "{text}");
    let text = message(with("[node]\nid = 0\n", &[], &[]));
    assert!(
        text.contains("must be 1 to") && text.contains("node.toml:2"),
        "{text}"
    );
    let text = message(with("[limits]\ntail_memory = \"lots\"\n", &[], &[]));
    assert!(
        text.contains("512 MiB") && text.contains("node.toml:2"),
        "{text}"
    );
}
