//! Checks that every package, example and document states the workspace's release number.

use super::documents::documents;
use super::sources::{files_below, read, relative_path, root};

const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Returns the number that follows each occurrence of `prefix` in `text`.
fn numbers_after<'a>(text: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let number = |rest: &'a str| rest.split(|c: char| !c.is_ascii_digit() && c != '.').next();
    text.split(prefix)
        .skip(1)
        .filter_map(number)
        .map(|it| it.trim_end_matches('.'))
        .filter(|it| !it.is_empty())
}

#[test]
fn packages_have_the_workspace_release() {
    for (file, prefix) in [
        ("clients/python/pyproject.toml", "\nversion = \""),
        ("clients/python/Cargo.toml", "\nversion = \""),
        ("clients/node/package.json", "\"version\": \""),
        ("clients/node/README.md", "./coterie-"),
        ("deploy/helm/coterie/Chart.yaml", "\nversion: "),
        ("deploy/helm/coterie/Chart.yaml", "\nappVersion: \""),
        ("README.md", "Coterie is at version "),
    ] {
        let text = read(&root().join(file));
        assert_eq!(numbers_after(&text, prefix).collect::<Vec<_>>(), [RELEASE], "{prefix:?} in {file}");
    }
}

#[test]
fn examples_show_the_workspace_release() {
    let manifests = files_below(&root().join("deploy"), "yaml");
    let mut files = documents();
    files.extend(manifests.iter().map(|path| (relative_path(path), read(path))));
    for prefix in ["example.com/coterie:", " release=", "\"release\": \""] {
        let mut count = 0;
        for (file, text) in &files {
            for number in numbers_after(text, prefix) {
                assert_eq!(number, RELEASE, "{prefix:?} in {file}");
                count += 1;
            }
        }
        assert!(count > 0, "no example has {prefix:?}");
    }
}

/// Docker does not refresh a base image, so a tag without the minor version may name a compiler that is too old.
#[test]
fn base_image_has_the_tested_compiler() {
    for file in ["Dockerfile", "docker-compose.yml"] {
        let text = read(&root().join(file));
        assert_eq!(
            Vec::from_iter(numbers_after(&text, "/rust:")),
            [env!("CARGO_PKG_RUST_VERSION")],
            "{file}"
        );
    }
}
