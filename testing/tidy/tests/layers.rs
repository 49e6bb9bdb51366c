//! Enforces the dependency rules between modules and between crates.

use std::collections::BTreeSet;

use super::sources::{CORES, CRATES, before_tests, code_of, read, relative_path, root, sources, sources_of};

/// The modules of the cores and the simulator, each with the modules that it may use. A module gets any other
/// information as an argument from its parent.
const LAYERS: [(&str, &[&str]); 39] = [
    ("peer/src/core/seeds", &["context"]),
    ("peer/src/core/membership", &["context", "resend"]),
    ("peer/src/core/overlay", &["context", "membership"]),
    ("peer/src/core/failure", &["context", "membership", "overlay"]),
    ("peer/src/core/gossip", &["context", "membership", "overlay"]),
    ("peer/src/core/elections", &["context", "failed_numbers", "inherited", "lost_work", "pauses", "resend"]),
    ("peer/src/core/services", &[]),
    ("peer/src/core/advertisement", &["context", "record_sender"]),
    ("peer/src/core/instances", &["context", "record_sender"]),
    ("peer/src/core/record_sender", &["resend"]),
    ("peer/src/core/topics", &[]),
    (
        "peer/src/core/shard_groups",
        &["context", "failed_numbers", "inherited", "lost_work", "pauses", "record_sender", "topics"],
    ),
    ("peer/src/core/scope", &["context"]),
    ("peer/src/core/token", &["context"]),
    ("peer/src/core/rejoin", &["context"]),
    ("peer/src/core/saved_view", &[]),
    ("peer/src/core/cut_off", &[]),
    ("peer/src/core/exits", &[]),
    ("peer/src/core/tolerance", &["record_sender"]),
    ("peer/src/core/lost_work", &[]),
    ("peer/src/core/failed_numbers", &[]),
    ("peer/src/core/pauses", &[]),
    ("peer/src/core/resend", &[]),
    ("seed/src/core/bootstrap", &["registry"]),
    ("seed/src/core/directories", &[]),
    ("seed/src/core/exits", &[]),
    ("seed/src/core/lost_services", &["registry"]),
    ("seed/src/core/monitor", &["registry"]),
    ("seed/src/core/token_readers", &[]),
    ("seed/src/core/tally", &["registry"]),
    ("seed/src/core/leadership", &["context", "registry", "bootstrap", "progress"]),
    ("seed/src/core/registry", &[]),
    ("seed/src/core/leader", &["context", "registry", "ballot", "tally", "request", "coalesce"]),
    ("seed/src/core/voter", &["context", "registry", "ballot"]),
    ("seed/src/core/forwarding", &["context", "request"]),
    ("seed/src/core/sessions", &["context", "registry", "presence", "coalesce"]),
    ("seed/src/core/presence", &["context", "registry"]),
    ("testing/simulator/src/model", &[]),
    ("testing/simulator/src/invariants", &["check", "model"]),
];

/// Modules of plain, stateless types that every module of a core may use.
const SHARED_MODULES: [&str; 3] = ["config", "effect", "entry"];

/// Returns the first path segments that follow `prefix` (`crate::core::` or `crate::`) in `code`.
fn imported_names(code: &str, prefix: &str) -> BTreeSet<String> {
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
fn modules_use_only_allowed_layers() {
    let mut violations = Vec::new();
    for (module, may_use) in LAYERS {
        let prefix = if module.starts_with("testing") { "crate::" } else { "crate::core::" };
        let own = module.rsplit('/').next().unwrap();
        let (directory, file) = (root().join(module), root().join(format!("{module}.rs")));
        let mut paths = if directory.is_dir() { sources(&directory) } else { Vec::new() };
        paths.extend(file.exists().then(|| file.clone()));
        assert!(!paths.is_empty(), "{module} does not exist");
        for path in paths {
            let code = code_of(&path);
            let mut names = imported_names(&code, prefix);
            if path == file {
                names.extend(imported_names(&code, "super::"));
            }
            for name in names {
                let is_allowed = name == own
                    || may_use.contains(&name.as_str())
                    || SHARED_MODULES.contains(&name.as_str())
                    || name.chars().next().is_some_and(char::is_uppercase);
                if !is_allowed {
                    violations
                        .push(format!("{} uses {name}, which {module} may not use", relative_path(&path)));
                }
            }
            if code.contains("super::super") {
                violations.push(format!(
                    "{}: use a `crate::` path instead of `super::super`",
                    relative_path(&path)
                ));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn net_groups_use_only_lower_groups() {
    for (group, higher) in [("transport", &["client", "program"][..]), ("client", &["program"])] {
        let directories: Vec<String> = higher.iter().map(|name| format!("common/src/net/{name}")).collect();
        let files = sources_of(&directories.iter().map(String::as_str).collect::<Vec<_>>());
        let banned: BTreeSet<_> =
            files.iter().map(|path| path.file_stem().unwrap().display().to_string()).collect();
        for path in sources_of(&[&format!("common/src/net/{group}")]) {
            let used = imported_names(&code_of(&path), "crate::net::");
            assert!(used.is_disjoint(&banned), "{} uses one of {used:?}", relative_path(&path));
        }
    }
}

#[test]
fn gossip_is_independent_of_failure_detection() {
    for path in sources_of(&["peer/src/core/gossip"]) {
        for word in ["failure", "suspicion", "suspect"] {
            assert!(
                !code_of(&path).to_lowercase().contains(word),
                "{} contains {word:?}",
                relative_path(&path)
            );
        }
    }
}

#[test]
fn simulator_modules_respect_layers() {
    let forbidden: [(&str, &[&str]); 4] = [
        ("testing/simulator/src/check", &["invariants", "sim", "plan", "run"]),
        ("testing/simulator/src/model", &["invariants", "sim", "plan", "check", "run"]),
        ("testing/simulator/src/plan", &["invariants", "sim", "check", "run"]),
        ("testing/simulator/src/invariants", &["sim", "plan", "run"]),
    ];
    for (module, others) in forbidden {
        for path in sources_of(&[module]) {
            for other in others {
                let is_used = code_of(&path).contains(&format!("crate::{other}"));
                assert!(!is_used, "{} uses {other}", relative_path(&path));
            }
        }
    }
}

#[test]
fn core_impls_stay_in_their_modules() {
    for (parent, home) in [("Peer", "peer/src/core"), ("Seed", "seed/src/core")] {
        for path in sources_of(&[home]) {
            let is_implemented = read(&path).lines().any(|line| line == format!("impl {parent} {{"));
            let name = relative_path(&path);
            let rest = name.strip_prefix(home).unwrap_or_default();
            let is_home = rest == "/mod.rs" || rest == "/routes.rs" || rest.starts_with("/routes/");
            assert!(!is_implemented || is_home, "{name} implements {parent}");
        }
    }
    for (module, sub_core) in SUB_CORES {
        let mut files = sources_of(&CORES);
        files.retain(|path| read(path).lines().any(|line| line == format!("impl {sub_core} {{")));
        let is_at_home =
            !files.is_empty() && files.iter().all(|path| relative_path(path).starts_with(module));
        assert!(is_at_home, "{sub_core} belongs in {module} and is implemented in {files:?}");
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

/// The fields of `Voter` that the routes call directly. Each guards its own state.
const VOTER_PARTS: [&str; 3] = ["leases", "revocations", "silent_members"];

#[test]
fn sub_cores_have_no_public_fields() {
    // `Leader` only groups parts that an election resets together. The routes call those parts directly, and each part
    // guards its own state.
    for (module, sub_core) in SUB_CORES.into_iter().filter(|(_, sub_core)| *sub_core != "Leader") {
        let structs: Vec<_> = sources_of(&[module])
            .iter()
            .flat_map(|path| super::sources::blocks(&before_tests(path), "struct"))
            .filter(|found| found.head == format!("{sub_core} {{"))
            .collect();
        assert_eq!(structs.len(), 1, "{module} has one {sub_core}");
        for line in &structs[0].body {
            let field = line.trim_start();
            let is_part = sub_core == "Voter"
                && VOTER_PARTS.iter().any(|part| field.starts_with(&format!("pub(crate) {part}:")));
            assert!(is_part || !field.starts_with("pub"), "{sub_core} exposes {line:?}");
        }
    }
}

#[test]
fn effect_list_appears_in_no_signature() {
    for path in sources_of(&CORES) {
        let name = relative_path(&path);
        let is_home = name.ends_with("core/mod.rs") || name.ends_with("core/context.rs");
        assert!(is_home || !code_of(&path).contains("Vec<Effect>"), "{name} passes a list of effects");
    }
}

/// A crate boundary, unlike a feature flag, guarantees that the shipped program contains no injected bug.
#[test]
fn shipped_crates_exclude_simulator_and_lab() {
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

#[test]
fn module_with_children_is_a_mod_file() {
    let mut files = sources(&root());
    files.retain(|file| file.with_extension("").is_dir() && !sources(&file.with_extension("")).is_empty());
    let names: Vec<_> = files.iter().map(|file| relative_path(file)).collect();
    assert!(names.is_empty(), "move each into its directory as mod.rs: {names:?}");
}

/// The files that may name a version below the oldest supported one, or that define the supported ones.
const NAMES_VERSIONS: [&str; 4] = [
    "common/src/base/version.rs",
    "seed/src/core/entry.rs",
    "seed/src/core/registry/replay/",
    "seed/src/raft/store/format.rs",
];

/// Returns the first version in `code` that is named by a number, or by a constant that a later release leaves behind.
fn named_version(code: &str) -> Option<String> {
    let starts_word = |at: usize| !code[..at].ends_with(char::is_alphanumeric);
    let numbered =
        code.match_indices("Version(").filter(|(at, _)| starts_word(*at)).find_map(|(at, start)| {
            code[at + start.len()..].chars().next().filter(char::is_ascii_digit).map(String::from)
        });
    let is_old =
        |it: &String| it.chars().all(char::is_uppercase) && !["OLDEST", "NINTH", "LATEST"].contains(&&**it);
    numbered.or_else(|| imported_names(code, "Version::").into_iter().find(is_old))
}

#[test]
fn only_replay_and_encodings_name_an_old_version() {
    assert_eq!(["a < Version(7)", "Version::EIGHTH"].map(|it| named_version(it).is_some()), [true; 2]);
    let shipped = CRATES.iter().filter(|name| !name.starts_with("testing/"));
    for path in shipped.flat_map(|name| sources(&root().join(name).join("src"))) {
        let name = relative_path(&path);
        if !name.contains("/test") && !NAMES_VERSIONS.iter().any(|allowed| name.starts_with(allowed)) {
            assert_eq!(named_version(&code_of(&path)), None, "{name} names a version at which no node runs");
        }
    }
}
