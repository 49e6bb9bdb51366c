//! Generates the table of problems and health warnings, and compares the Python client's warnings with the declarations.

use coterie_common::health::problems::kinds;
use coterie_common::health::warnings::{self, Detail, Kind, Nodes};

use super::generated::check_generated;
use super::sources::{read, root};

const PAGE: &str = "docs/reference/health.md";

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

/// Formats a problem's next step, which is written for a terminal, as Markdown.
fn next_step(kind: &kinds::Kind) -> String {
    let word = |(index, word): (usize, &str)| {
        let bare = word.trim_end_matches(['.', ',']);
        let markdown = match bare.strip_prefix("docs/") {
            Some(_) if bare == PAGE => format!("{} warning's row", if index == 0 { "The" } else { "the" }),
            Some(page) => format!("[{page}](../{page})"),
            None => bare.to_owned(),
        };
        markdown + &word[bare.len()..]
    };
    let text = kind.next_step.replace("NAME", if kind.subject == "seed" { "IP:PORT" } else { "NAME" });
    text.split(' ').enumerate().map(word).collect::<Vec<_>>().join(" ")
}

fn problem_row(kind: &kinds::Kind) -> String {
    let severity = kind.severity.name();
    format!("| `{}` | Problem: {severity} | {} | {} | |\n", kind.name, kind.condition, next_step(kind))
}

fn warning_row(kind: &Kind, python_texts: &[String]) -> String {
    let is_in_python = python_texts.iter().any(|text| key_of(text) == kind.key);
    let nodes = match kind.nodes {
        Nodes::Seeds => "Seed",
        Nodes::Peers => "Peer",
        Nodes::All => "Seed, peer",
        Nodes::PythonMembers => "Python",
    };
    let python = if is_in_python && kind.nodes != Nodes::PythonMembers { ", Python" } else { "" };
    let delay = if kind.is_urgent { " This warning appears without the 5 s delay." } else { "" };
    let doctor = if kind.fails_doctor { "" } else { " `coterie doctor` does not fail for it." };
    let detail = match kind.detail {
        Detail::Public => "Yes".to_owned(),
        Detail::PublicOnSeeds => "Of a seed".to_owned(),
        Detail::Private => "No".to_owned(),
        Detail::Replaced(clause) => format!("No. Readers see \"{clause}\""),
    };
    format!(
        "| {} | {nodes}{python} | {}{delay}{doctor} | {} | {detail} |\n",
        kind.key, kind.meaning, kind.remedy
    )
}

#[test]
fn table_of_problems_and_warnings_matches_the_declarations() {
    let texts = python_texts();
    let mut table =
        "| Kind or key | Source | Meaning | Remedy | Public detail |\n|---|---|---|---|---|\n".to_owned();
    table.extend(kinds::ALL.map(problem_row));
    for nodes in [Nodes::Seeds, Nodes::All, Nodes::Peers, Nodes::PythonMembers] {
        let raised = warnings::ALL.iter().filter(|kind| kind.nodes == nodes);
        table.extend(raised.map(|kind| warning_row(kind, &texts)));
    }
    check_generated(PAGE, &table);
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
