//! Generates the tables of health warnings and problems, and compares the Python client's warnings with the declarations.

use coterie_common::health::problems::kinds;
use coterie_common::health::warnings::{self, Detail, Kind, Nodes};

use super::generated::check_generated;
use super::sources::{read, root};

/// Returns the texts of the Python client's `Kind`. A text is a key, or a key and a detail.
fn python_texts() -> Vec<String> {
    let source = read(&root().join("clients/python/coterie/health_warnings.py"));
    let body = source.split_once("class Kind(Enum):").unwrap().1.split_once("\n    def ").unwrap().0;
    // Python joins the parts of a text that continues on the next line.
    let members = body.rsplit_once("\"\"\"").unwrap().1.replace("\"\n        \"", "");
    members.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

fn key_of(text: &str) -> &str {
    text.split_once(": ").map_or(text, |(key, _)| key)
}

fn warning_row(kind: &Kind) -> String {
    let delay = if kind.is_urgent { " This warning appears without the 5 s delay." } else { "" };
    let doctor = if kind.fails_doctor { "" } else { " `coterie doctor` does not fail for it." };
    let detail = match kind.detail {
        Detail::Public => "Yes".to_owned(),
        Detail::PublicOnSeeds => "Of a seed".to_owned(),
        Detail::Private => "No".to_owned(),
        Detail::Replaced(clause) => format!("No. They see \"{clause}\""),
    };
    format!("| {} | {}{delay}{doctor} | {} | {detail} |\n", kind.key, kind.meaning, kind.remedy)
}

#[test]
fn tables_of_warnings_match_the_declarations() {
    let table = |nodes| {
        let rows = warnings::ALL.iter().filter(|kind| kind.nodes == nodes).map(|kind| warning_row(kind));
        format!("| Key | Meaning | Remedy | Detail |\n|---|---|---|---|\n{}", rows.collect::<String>())
    };
    let [seeds, peers, all, python] =
        [Nodes::Seeds, Nodes::Peers, Nodes::All, Nodes::PythonMembers].map(table);
    let is_shared =
        |key: &&str| warnings::ALL.iter().any(|it| it.key == *key && it.nodes != Nodes::PythonMembers);
    let texts = python_texts();
    let shared: String =
        texts.iter().map(|it| key_of(it)).filter(is_shared).map(|key| format!("- {key}\n")).collect();
    check_generated(
        "docs/reference/health.md",
        &format!(
            "### Seeds\n\n{seeds}\n### Peers\n\n{peers}\n### All nodes\n\n{all}\n### Python members\n\n{python}\n\
             A Python member also reports these warnings of a peer. Its log has the details, in other words.\n\n{shared}"
        ),
    );
}

#[test]
fn table_of_problems_matches_the_declarations() {
    let rows = kinds::ALL.map(|kind| {
        let (severity, condition) = (kind.severity.name(), kind.condition.trim_end_matches('.'));
        format!("| `{}` | {severity} | {condition} |\n", kind.name)
    });
    let table = format!("| Kind | Severity | Listed while |\n|---|---|---|\n{}", rows.concat());
    check_generated("docs/reference/problems.md", &table);
}

#[test]
fn python_client_reports_only_declared_warnings_and_public_details() {
    let texts = python_texts();
    // The seeds count the members whose texts are equal, so a detail must be that of a Rust peer.
    let rust = ["elections.rs", "shard_groups/mod.rs"]
        .map(|file| read(&root().join("peer/src/core").join(file)))
        .concat();
    for text in &texts {
        let kind = warnings::ALL.iter().find(|kind| kind.key == key_of(text) && kind.nodes != Nodes::Seeds);
        let kind = kind.unwrap_or_else(|| panic!("no warning of a member is declared for {text:?}"));
        let detail = text.split_once(": ").map(|(_, detail)| detail);
        assert_eq!(
            detail.is_some(),
            kind.detail == Detail::Public,
            "{text:?} must have a detail only if that is public"
        );
        for part in detail.iter().flat_map(|detail| detail.split("%s")) {
            assert!(rust.contains(part), "no detail of a Rust peer has {part:?}");
        }
    }
    for kind in warnings::ALL.iter().filter(|kind| kind.nodes == Nodes::PythonMembers) {
        assert!(texts.iter().any(|text| key_of(text) == kind.key), "the Python client lacks {:?}", kind.key);
    }
}
