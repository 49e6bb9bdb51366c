//! Enforces the dependency rules between modules and between crates.

use std::collections::BTreeSet;

use super::sources::{CORES, before_tests, code_of, name_of, read, root, sources, sources_of};

/// The modules of the cores and the simulator, each with the modules that it may use. A module gets any other
/// information as an argument from its parent.
const ROOMS: [(&str, &[&str]); 13] = [
    ("peer/src/core/seeds", &["context"]),
    ("peer/src/core/membership", &["context"]),
    ("peer/src/core/overlay", &["context", "membership"]),
    ("peer/src/core/failure", &["context", "membership", "overlay"]),
    ("peer/src/core/gossip", &["context", "membership", "overlay"]),
    ("seed/src/core/registry", &[]),
    ("seed/src/core/leader", &["context", "registry", "ballot", "pace", "request", "spreading"]),
    ("seed/src/core/voter", &["context", "registry", "ballot", "pace"]),
    ("seed/src/core/forwarding", &["context", "request"]),
    ("seed/src/core/sessions", &["context", "registry", "presence", "spreading"]),
    ("seed/src/core/presence", &["context", "registry"]),
    ("testing/simulator/src/model", &[]),
    ("testing/simulator/src/invariants", &["check", "model"]),
];

/// Modules of plain, stateless types that every module of a core may use.
const VOCABULARY: [&str; 3] = ["config", "effect", "entry"];

/// Returns the first path segments that follow `prefix` (`crate::core::` or `crate::`) in `code`.
fn named(code: &str, prefix: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for rest in code.split(prefix).skip(1) {
        let list = rest.strip_prefix('{').map(|rest| rest.split('}').next().unwrap_or_default());
        let heads: Vec<&str> = list.map_or_else(|| vec![rest], |list| list.split(',').collect());
        for head in heads {
            let name: String = head.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            found.insert(name);
        }
    }
    found
}

#[test]
fn each_room_names_only_the_rooms_below_it() {
    let mut trespasses = Vec::new();
    for (room, may_name) in ROOMS {
        let prefix = if room.starts_with("testing") { "crate::" } else { "crate::core::" };
        let own = room.rsplit('/').next().unwrap();
        for path in sources(&root().join(room)) {
            let code = code_of(&path);
            for name in named(&code, prefix) {
                let is_allowed = name == own
                    || may_name.contains(&name.as_str())
                    || VOCABULARY.contains(&name.as_str())
                    || name.chars().next().is_some_and(char::is_uppercase);
                if !is_allowed {
                    trespasses.push(format!("{} uses {name}, which {room} may not use", name_of(&path)));
                }
            }
            if code.contains("super::super") {
                trespasses
                    .push(format!("{}: use a `crate::` path instead of `super::super`", name_of(&path)));
            }
        }
    }
    assert!(trespasses.is_empty(), "{}", trespasses.join("\n"));
}

#[test]
fn gossip_never_speaks_of_failure() {
    for path in sources_of(&["peer/src/core/gossip"]) {
        for word in ["failure", "suspicion", "suspect"] {
            assert!(!code_of(&path).to_lowercase().contains(word), "{} contains {word:?}", name_of(&path));
        }
    }
}

#[test]
fn what_must_hold_is_checked_by_who_knows_no_invariant_and_modelled_by_who_knows_no_plan() {
    let forbidden: [(&str, &[&str]); 4] = [
        ("testing/simulator/src/check", &["invariants", "world", "plan", "run"]),
        ("testing/simulator/src/model", &["invariants", "world", "plan", "check", "run"]),
        ("testing/simulator/src/plan", &["invariants", "world", "check", "run"]),
        ("testing/simulator/src/invariants", &["world", "plan", "run"]),
    ];
    for (room, others) in forbidden {
        for path in sources_of(&[room]) {
            for other in others {
                let says = code_of(&path).contains(&format!("crate::{other}"));
                assert!(!says, "{} uses {other}", name_of(&path));
            }
        }
    }
}

#[test]
fn a_parent_is_implemented_where_its_routes_are_and_a_sub_core_in_its_own_room() {
    for (parent, home) in [("Peer", "peer/src/core"), ("Seed", "seed/src/core")] {
        for path in sources_of(&[home]) {
            let is_implemented = read(&path).lines().any(|line| line == format!("impl {parent} {{"));
            let name = name_of(&path);
            let rest = name.strip_prefix(home).unwrap_or_default();
            let is_home = rest == "/mod.rs" || rest == "/routes.rs" || rest.starts_with("/routes/");
            assert!(!is_implemented || is_home, "{name} implements {parent}");
        }
    }
    for (room, sub_core) in SUB_CORES {
        let mut files = sources_of(&CORES);
        files.retain(|path| read(path).lines().any(|line| line == format!("impl {sub_core} {{")));
        let is_at_home = !files.is_empty() && files.iter().all(|path| name_of(path).starts_with(room));
        assert!(is_at_home, "{sub_core} belongs in {room} and is implemented in {files:?}");
    }
}

/// The directory of each core module, and the type that owns its state.
const SUB_CORES: [(&str, &str); 11] = [
    ("peer/src/core/seeds", "SeedSessions"),
    ("peer/src/core/membership", "Membership"),
    ("peer/src/core/overlay", "Overlay"),
    ("peer/src/core/failure", "FailureDetection"),
    ("peer/src/core/gossip", "Gossip"),
    ("seed/src/core/registry", "Registry"),
    ("seed/src/core/leader", "Leader"),
    ("seed/src/core/voter", "Voter"),
    ("seed/src/core/forwarding", "Forwarding"),
    ("seed/src/core/sessions", "Sessions"),
    ("seed/src/core/presence", "Presence"),
];

#[test]
fn a_sub_core_shows_no_field_to_anybody() {
    for (room, sub_core) in SUB_CORES {
        let structs: Vec<_> = sources_of(&[room])
            .iter()
            .flat_map(|path| super::sources::blocks(&before_tests(path), "struct"))
            .filter(|found| found.head == format!("{sub_core} {{"))
            .collect();
        assert_eq!(structs.len(), 1, "{room} has one {sub_core}");
        for line in &structs[0].inside {
            assert!(!line.trim_start().starts_with("pub"), "{sub_core} exposes {line:?}");
        }
    }
}

#[test]
fn the_list_of_effects_is_handed_through_no_signature() {
    for path in sources_of(&CORES) {
        let name = name_of(&path);
        let is_home = name.ends_with("core/mod.rs") || name.ends_with("core/context.rs");
        assert!(is_home || !code_of(&path).contains("Vec<Effect>"), "{name} passes a list of effects");
    }
}

/// A crate boundary, unlike a feature flag, guarantees that the shipped program contains no injected bug.
#[test]
fn the_operators_program_depends_on_nothing_that_breaks_clusters() {
    for program in ["coterie", "cli"] {
        let manifest = read(&root().join(program).join("Cargo.toml"));
        for other in ["simulator", "lab"] {
            assert!(!manifest.contains(other), "{program}/Cargo.toml names {other}");
        }
    }
    for crate_below in ["common", "peer", "seed"] {
        let manifest = read(&root().join(crate_below).join("Cargo.toml"));
        for other in ["coterie-simulator", "coterie-lab", "coterie-cli", "coterie ="] {
            assert!(!manifest.contains(other), "{crate_below}/Cargo.toml names {other}");
        }
    }
}
