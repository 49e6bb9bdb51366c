//! Generates the table of problems and health warnings.

use coterie_common::health::problems::kinds;
use coterie_common::health::warnings::{self, Detail, Kind, Nodes};

use super::generated::check_generated;

const PAGE: &str = "docs/reference/health.md";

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

fn warning_row(kind: &Kind) -> String {
    let nodes = match kind.nodes {
        Nodes::Seeds => "Seed",
        Nodes::Peers => "Peer",
        Nodes::All => "Seed, peer",
    };
    let delay = if kind.is_urgent { " This warning appears without the 5 s delay." } else { "" };
    let doctor = if kind.fails_doctor { "" } else { " `coterie doctor` does not fail for it." };
    let detail = match kind.detail {
        Detail::Public => "Yes".to_owned(),
        Detail::PublicOnSeeds => "Of a seed".to_owned(),
        Detail::Private => "No".to_owned(),
        Detail::Replaced(clause) => format!("No. Readers see \"{clause}\""),
    };
    format!("| {} | {nodes} | {}{delay}{doctor} | {} | {detail} |\n", kind.key, kind.meaning, kind.remedy)
}

#[test]
fn table_of_problems_and_warnings_matches_the_declarations() {
    let mut table =
        "| Kind or key | Source | Meaning | Remedy | Public detail |\n|---|---|---|---|---|\n".to_owned();
    table.extend(kinds::ALL.map(problem_row));
    for nodes in [Nodes::Seeds, Nodes::All, Nodes::Peers] {
        let raised = warnings::ALL.iter().filter(|kind| kind.nodes == nodes);
        table.extend(raised.map(|kind| warning_row(kind)));
    }
    check_generated(PAGE, &table);
}
