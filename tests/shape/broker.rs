//! The layers of the broker and the dependencies between its features, as ARCHITECTURE.md describes them.

use std::collections::{BTreeMap, BTreeSet};

use crate::tidy::{files, root};

/// The modules of the broker. Each may use only those before it.
const LAYERS: &str = "config error report metadata partition offsets_partition core features \
                      disaster_recovery broker native node api lib";

/// The module path and the code of each source file, without comment lines and tests.
fn sources() -> Vec<(Vec<String>, String)> {
    let mut sources = Vec::new();
    for file in files() {
        let Ok(inside) = file.strip_prefix("crates/broker/src") else {
            continue;
        };
        let path = inside.to_str().unwrap().trim_end_matches(".rs");
        let module = path.trim_end_matches("/mod").split('/');
        let module: Vec<_> = module.map(str::to_owned).collect();
        if !module.iter().any(|name| name == "tests") {
            let text = std::fs::read_to_string(root().join(&file)).unwrap();
            let lines = text.lines().take_while(|line| *line != "mod tests {");
            let code = lines.filter(|line| !line.trim_start().starts_with("//"));
            sources.push((module, code.collect::<Vec<_>>().join("\n")));
        }
    }
    sources
}

/// The paths in `code` that begin with `crate` or `super`, relative to the crate's root and with braces expanded.
fn paths(module: &[String], code: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for (at, _) in code
        .match_indices("crate::")
        .chain(code.match_indices("super::"))
    {
        if code[..at].ends_with("::") {
            continue;
        }
        let (mut path, mut prefixes) = (module.to_vec(), Vec::new());
        let is_delimiter = |c: char| !c.is_alphanumeric() && c != '_';
        for token in code[at..].split_inclusive(is_delimiter) {
            match token.trim_end_matches(is_delimiter) {
                "" => {}
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                name => path.push(name.to_owned()),
            }
            match (token.chars().last(), prefixes.last().copied()) {
                (Some(':'), _) => {}
                (Some('{'), _) => prefixes.push(path.len()),
                (Some(end @ (',' | '}')), Some(length)) => {
                    found.extend((path.len() > length).then(|| path.clone()));
                    if end == '}' {
                        prefixes.pop();
                    }
                    let Some(&length) = prefixes.last() else {
                        break;
                    };
                    path.truncate(length);
                }
                (_, Some(_)) => {}
                (_, None) => {
                    found.push(path);
                    break;
                }
            }
        }
    }
    found
}

#[test]
fn imports_are_found_in_every_spelling() {
    let module = ["features", "a", "file"].map(str::to_owned);
    let code = "use crate::{core::{A, B},\n node,\n};\nsuper::super::b::run();";
    let found: Vec<_> = paths(&module, code)
        .iter()
        .map(|path| path.join("/"))
        .collect();
    assert_eq!(found, ["core/A", "core/B", "node", "features/b/run"]);
}

/// A re-export of `lib.rs` is no layer, so it cannot hide a dependency.
#[test]
fn each_layer_uses_only_the_layers_below_it() {
    let height = |name: &String| LAYERS.split(' ').position(|layer| layer == name);
    let mut seen = BTreeSet::new();
    for (module, code) in sources() {
        let own = height(&module[0]).unwrap_or_else(|| panic!("{module:?} is in no layer"));
        seen.insert(own);
        for path in paths(&module, &code) {
            let used = path.first().and_then(height);
            assert!(
                used.is_some_and(|used| used <= own),
                "{module:?} uses {path:?}"
            );
        }
    }
    assert_eq!(seen.len(), LAYERS.split(' ').count(), "a layer is missing");
}

#[test]
fn the_features_form_no_cycle() {
    let mut uses: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (module, code) in sources() {
        if module[0] == "features" && module.len() > 1 {
            let paths = paths(&module, &code).into_iter();
            let used = paths.filter(|path| path[0] == "features");
            let used = used.map(|path| path.get(1).cloned().unwrap_or_default());
            let others = used.filter(|name| *name != module[1]);
            uses.entry(module[1].clone()).or_default().extend(others);
        }
    }
    assert!(uses["transactions"].contains("groups"));
    while let Some(lowest) = uses.keys().find(|name| uses[*name].is_empty()).cloned() {
        uses.remove(&lowest);
        for used in uses.values_mut() {
            used.remove(&lowest);
        }
    }
    assert!(
        uses.is_empty(),
        "a cycle, or a use of features/mod.rs: {uses:#?}"
    );
}

/// A method can be called without an import, so `impl Core` in a feature would hide who depends on that feature.
#[test]
fn methods_are_defined_in_the_folder_of_their_type() {
    let mut folders: BTreeMap<String, String> = BTreeMap::new();
    for (module, code) in sources() {
        let depth = module.len().min(1 + usize::from(module[0] == "features"));
        *folders.entry(module[..depth].join("/")).or_default() += &(code + "\n");
    }
    for (folder, code) in folders {
        let words: Vec<_> = code.split(|c: char| !c.is_alphanumeric()).collect();
        let blocks = code
            .lines()
            .filter(|line| line.starts_with("impl") && !line.contains(" for "));
        for line in blocks {
            let named = match line.strip_prefix("impl ") {
                Some(rest) => rest,
                None => line.split_once("> ").unwrap().1,
            };
            let name = named.split([' ', '<']).next().unwrap();
            let is_own = words
                .windows(2)
                .any(|pair| pair == ["struct", name] || pair == ["enum", name]);
            assert!(is_own, "{folder} has `{line}`");
        }
    }
}

#[test]
fn the_troubleshooting_guide_has_one_section_for_each_finding() {
    // `floe doctor` derives these findings itself, by comparing the responses of the nodes.
    let mut names = vec![
        "node_cut_off",
        "orphaned_transaction",
        "keys_in_several_partitions",
    ];
    let sources = sources();
    for (module, code) in &sources {
        if module.join("/") == "features/health/findings/finding" {
            let (_, rest) = code.split_once("fn name(").unwrap();
            let (arms, _) = rest.split_once("\n    }\n").unwrap();
            names.extend(arms.split('"').skip(1).step_by(2));
        }
        for call in [".error(", ".warning(", ".finding("] {
            let literals = code
                .split(call)
                .skip(1)
                .filter_map(|rest| rest.trim_start().strip_prefix('"'));
            names.extend(literals.filter_map(|rest| rest.split('"').next()));
        }
    }
    let guide = std::fs::read_to_string(root().join("docs/troubleshooting.md")).unwrap();
    let headings = guide.lines().filter_map(|line| line.strip_prefix("### "));
    let mut headings: Vec<_> = headings.map(|name| name.trim_matches('`')).collect();
    names.sort_unstable();
    headings.sort_unstable();
    assert_eq!(headings, names);
}

/// With such a test, the library's test binary would generate the code of the whole broker again.
#[test]
fn no_unit_test_starts_a_node() {
    for file in files() {
        if file.starts_with("crates/broker/src") {
            let text = std::fs::read_to_string(root().join(&file)).unwrap();
            assert_eq!(
                text.matches("start_node(").count(),
                text.matches("pub fn start_node(").count(),
                "{}: move the test to crates/broker/tests/cluster",
                file.display()
            );
        }
    }
}
