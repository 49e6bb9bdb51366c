//! Checks that the paths, links, packages and tests that documents name exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::sources::{CRATES, code_of, files_below, read, relative_path, root, scripts, sources_of};

/// The documents outside the manual.
const OTHER_DOCUMENTS: [&str; 11] = [
    "README.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "clients/python/README.md",
    "coterie/README.md",
    "testing/released/README.md",
    "testing/bench/README.md",
    "testing/soak/README.md",
    "testing/simulator/README.md",
];

/// Returns the pages of the manual, relative to the repository's root.
fn manual_pages() -> Vec<String> {
    files_below(&root().join("docs"), "md").iter().map(|path| relative_path(path)).collect()
}

/// Returns the name and text of every document.
pub(crate) fn documents() -> Vec<(String, String)> {
    let names = OTHER_DOCUMENTS.map(str::to_owned).into_iter().chain(manual_pages());
    names.map(|name| (name.clone(), read(&root().join(name)))).collect()
}

/// Returns the inline code spans of a Markdown text, excluding fenced blocks.
pub(crate) fn code_spans(text: &str) -> Vec<String> {
    let prose = text.split("```").step_by(2).collect::<String>();
    prose.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Returns whether a word looks like a repository path, that is, starts with a known directory and a slash.
fn is_repository_path(word: &str) -> bool {
    let begins = CRATES.into_iter().chain(["testing", "docs", "docker", ".ci"]);
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "/_.-".contains(c));
    is_plain
        && begins.into_iter().any(|begin| word.strip_prefix(begin).is_some_and(|rest| rest.starts_with('/')))
}

fn exists(word: &str) -> bool {
    let word = word.trim_end_matches('/');
    let candidates = [word.to_owned(), format!("{word}.rs")];
    // A path may omit the crate's `src`, as in `peer/core/failure`.
    let in_src = word.split_once('/').map(|(first, rest)| format!("{first}/src/{rest}"));
    let candidates = candidates.into_iter().chain(in_src.iter().flat_map(|p| [p.clone(), format!("{p}.rs")]));
    candidates.into_iter().any(|place| root().join(place).exists())
}

#[test]
fn documented_paths_exist() {
    let mut missing = Vec::new();
    for (document, text) in documents() {
        for word in code_spans(&text).iter().filter(|word| is_repository_path(word)) {
            if !exists(word) {
                missing.push(format!("{document} names {word}"));
            }
        }
    }
    for path in sources_of(&CRATES) {
        let text = read(&path);
        let opening: String =
            text.lines().filter(|line| line.starts_with("//!")).collect::<Vec<_>>().join("\n");
        for word in code_spans(&opening).iter().filter(|word| is_repository_path(word)) {
            if !exists(word) {
                missing.push(format!("{} names {word}", relative_path(&path)));
            }
        }
    }
    assert!(missing.is_empty(), "missing paths:\n{}", missing.join("\n"));
}

/// Returns the anchors that GitHub gives to the headings of a document.
pub(crate) fn anchors(text: &str) -> BTreeSet<String> {
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    let headings = prose.filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let kept = heading.to_lowercase().replace(' ', "-");
        kept.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn links_and_anchors_resolve() {
    let mut broken = Vec::new();
    for (document, text) in documents() {
        let from = root().join(&document);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.starts_with("http")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                from.clone()
            } else {
                from.parent().unwrap_or(Path::new("")).join(file)
            };
            if !target.exists() || !anchor.is_empty() && !anchors(&read(&target)).contains(anchor) {
                broken.push(format!("{document}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn index_lists_every_page() {
    let index = read(&root().join("docs/README.md"));
    let mut unlisted = manual_pages();
    unlisted.retain(|page| page != "docs/README.md" && !index.contains(&page.replace("docs/", "](")));
    assert_eq!(unlisted, [""; 0]);
}

#[test]
fn pages_named_in_code_exist() {
    let mut named = 0;
    for path in sources_of(&CRATES) {
        let text = read(&path);
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/_.-".contains(c));
        let pages = words.map(|word| word.trim_end_matches('.'));
        for page in pages.filter(|word| word.starts_with("docs/") && word.ends_with(".md")) {
            assert!(root().join(page).exists(), "{} names {page}", relative_path(&path));
            named += 1;
        }
    }
    assert!(named > 0);
}

/// Returns the names of the workspace's packages.
fn packages() -> BTreeSet<String> {
    let manifests = CRATES.into_iter().chain(["testing/fuzz"]);
    let name = |part: &str| {
        let text = read(&root().join(part).join("Cargo.toml"));
        let line = text.lines().find_map(|line| line.strip_prefix("name = ").map(str::to_owned));
        line.unwrap_or_default().trim_matches('"').to_owned()
    };
    manifests.map(name).collect()
}

#[test]
fn documented_packages_exist() {
    let packages = packages();
    for (document, text) in documents() {
        for line in text.lines().filter(|line| line.contains("cargo ")) {
            let words: Vec<&str> = line.split([' ', '`']).collect();
            for pair in words.windows(2).filter(|pair| ["-p", "--package"].contains(&pair[0])) {
                let package = pair[1].trim_end_matches(|c: char| !c.is_alphanumeric());
                assert!(packages.contains(package), "{document} names the package {package}: {line}");
            }
        }
    }
}

/// Returns the names of all test functions and golden scripts.
fn tests() -> BTreeSet<String> {
    let mut tests = tests_in(&[sources_of(&CRATES), sources_of(&["testing/fuzz/tests"])].concat());
    tests.extend(scripts().iter().map(|path| path.file_stem().unwrap().to_string_lossy().into_owned()));
    tests
}

/// Returns the names of the test functions in `files`, including those that a macro generates.
pub(crate) fn tests_in(files: &[PathBuf]) -> BTreeSet<String> {
    let mut tests = BTreeSet::new();
    for path in files {
        let text = read(path);
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (place, _) in
            lines.iter().enumerate().filter(|(_, line)| line.contains("test]") || line.contains("test("))
        {
            let function = lines[place..].iter().take(6).find_map(|line| {
                let line = line.trim_start_matches("async ");
                line.strip_prefix("fn ").and_then(|rest| rest.split('(').next())
            });
            tests.extend(function.map(str::to_owned));
        }
        // The lab's `scenario_tests!` macro generates each listed test for containers and for network namespaces.
        if let Some(list) = text.split("\nscenario_tests! {").nth(1).and_then(|rest| rest.split('}').next()) {
            tests.extend(list.split_whitespace().map(str::to_owned));
        }
    }
    tests
}

/// Asserts that each table row selected by `is_row` names existing tests. Returns the number of rows.
fn check_test_rows(table: &str, is_row: fn(&str) -> bool) -> usize {
    let tests = tests();
    let rows = || table.lines().filter(|line| is_row(line));
    for row in rows() {
        let proof = row.trim_end_matches('|').rsplit('|').next().unwrap();
        let named: Vec<&str> = proof.split('`').skip(1).step_by(2).collect();
        assert!(!named.is_empty(), "no test in: {row}");
        for name in named {
            assert!(tests.contains(name), "there is no test {name:?}, named in: {row}");
        }
    }
    rows().count()
}

#[test]
fn features_and_threats_name_existing_tests() {
    let requirements = read(&root().join("docs/internals/requirements.md"));
    let (core, _) = requirements.split_once("## Features").unwrap();
    assert_eq!(check_test_rows(core, |line| line.starts_with("| ") && !line.ends_with("| Tests |")), 31);
    let is_threat = |line: &str| line.starts_with("| ") && !line.starts_with("| Attacker |");
    assert!(check_test_rows(&read(&root().join("SECURITY.md")), is_threat) > 0);
}

/// The compiler cannot detect an unused counter, because `Counter::ALL` uses every variant.
#[test]
fn every_counter_is_incremented() {
    let seed = coterie_seed::core::Counter::ALL.iter().map(|counter| ("seed/src", format!("{counter:?}")));
    let peer = coterie_peer::core::Counter::ALL.iter().map(|counter| ("peer/src", format!("{counter:?}")));
    let code = ["seed/src", "peer/src"].map(|directory| {
        (directory, sources_of(&[directory]).iter().map(|path| code_of(path)).collect::<String>())
    });
    for (directory, variant) in seed.chain(peer) {
        let is_used = |(of, code): &(&str, String)| {
            *of == directory
                && [")", ","].iter().any(|end| code.contains(&format!("Counter::{variant}{end}")))
        };
        assert!(code.iter().any(is_used), "{directory} never counts {variant}");
    }
}
