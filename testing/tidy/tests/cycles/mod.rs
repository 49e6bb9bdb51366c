//! Rejects import cycles between the sibling modules of shipped crates.
//!
//! A module uses a sibling if it or a descendant names anything in that sibling, also through an import or a re-export
//! of an ancestor. The check reads paths and knows no types, so a method call is not a use. It covers all features and
//! platforms at once.

mod graph;
mod modules;
mod tokens;

use std::path::PathBuf;

use super::sources::{files_below, read, relative_path, root};
use graph::cycles;
use modules::read_crate;

/// Returns the root file of each library and program of the workspace, except those under `testing`.
fn shipped_roots() -> Vec<PathBuf> {
    let manifest = read(&root().join("Cargo.toml"));
    let members = manifest.split_once("\nmembers = [").unwrap().1.split_once(']').unwrap().0;
    let shipped = members.split('"').skip(1).step_by(2).filter(|member| !member.starts_with("testing/"));
    let files = shipped.flat_map(|member| files_below(&root().join(member).join("src"), "rs"));
    files.filter(|file| file.ends_with("lib.rs") || file.ends_with("main.rs")).collect()
}

#[test]
fn sibling_modules_form_no_cycle() {
    let roots = shipped_roots();
    assert!(roots.contains(&root().join("cli/cluster/src/lib.rs")), "{roots:?}");
    let mut found = Vec::new();
    for crate_root in roots {
        let modules = read_crate(&|module| {
            if module.is_empty() {
                return read(&crate_root);
            }
            let directory = crate_root.with_file_name(module.join("/"));
            let file = directory.with_extension("rs");
            read(&if file.exists() { file } else { directory.join("mod.rs") })
        });
        found
            .extend(cycles(&modules).iter().map(|uses| format!("{}: {uses:#?}", relative_path(&crate_root))));
    }
    assert!(
        found.is_empty(),
        "these modules form cycles; move what they share below them:\n{}",
        found.join("\n")
    );
}

/// Returns the cycles of a crate in which `b` uses `a`, and the file of `a` contains `source`.
fn cycles_with(source: &str) -> Vec<Vec<String>> {
    let modules = read_crate(&|module| {
        String::from(match module.join("::").as_str() {
            "" => "mod a; mod b; mod c; mod leaf {} pub use self::b::{B, B as Renamed}; struct Root;",
            "a" => source,
            "a::file" | "c" => "use crate::b::B;",
            "b" => "use crate::a::A;",
            other => panic!("{other} has no file"),
        })
    });
    cycles(&modules).into_iter().map(Vec::from_iter).collect()
}

#[test]
fn every_form_of_use_closes_a_cycle() {
    for source in [
        "use crate::b::B;",
        "use super::b;",
        "pub use crate::b::inner::Deep as _;",
        "use crate::{leaf::{X, Y}, b::{self},};",
        "use {std::fmt, super::b::B};",
        "use crate::B;",
        "use super::{Renamed, Root};",
        "use crate as top; type T = top::b::B;",
        "fn f() { use crate::b::B; }",
        "fn f() { println!(\"{}\", crate::b::g::<u8>()); }",
        "fn f<'a>(x: &'a super::B, y: &'a u8) {}",
        "fn f() -> impl Sized + use<> { crate::B }",
        "macro_rules! m { () => { $crate::b::g() } }",
        "mod file;",
        "mod inner { use super::super::b::B; }",
        "#[cfg(not(test))] use crate::B;",
        "#[cfg(any(test, unix))] use crate::B;",
        "#[cfg(test)] mod tests {} use crate::B;",
        "struct S { #[cfg(test)] x: u8, y: crate::B }",
        r#"fn f() { g('"', '\'', b'}', "//", r"\", crate::B, ""); }"#,
    ] {
        assert_eq!(cycles_with(source).len(), 1, "{source}");
    }
}

#[test]
fn tests_text_and_other_modules_close_no_cycle() {
    for source in [
        "use crate::{Root, leaf::X};",
        "use other::b::B; use anyhow::anyhow;",
        "mod b { use super::A; } use b::B;",
        "/// [`crate::B`]\nstruct A; /* /* nested */ crate::B */",
        r##"const TEXTS: [&str; 2] = ["\" crate::B", r#"" crate::B"#];"##,
        "#[cfg(test)] mod file;",
        "#[cfg(test)] use crate::{B, c};",
        "#[cfg(all(test, unix))] mod tests { use super::*; use crate::B; }",
        "impl A { #[cfg(test)] fn f() -> Result<u8, crate::B> { crate::b::g() } }",
    ] {
        assert!(cycles_with(source).is_empty(), "{source}");
    }
}

#[test]
fn long_cycle_is_reported_once_with_its_uses() {
    assert_eq!(
        cycles_with("use crate::c::C;"),
        [["a uses crate::c::C", "b uses crate::a::A", "c uses crate::b::B"]]
    );
}

#[test]
fn cycle_below_the_root_is_found() {
    assert_eq!(
        cycles_with("use y::Y; mod x { use super::Y; } mod y { use crate::a::x::X; }"),
        [["a::x uses super::Y", "a::y uses crate::a::x::X"]]
    );
}

#[test]
#[should_panic(expected = "could hide a cycle")]
fn wildcard_import_is_rejected() {
    cycles_with("use super::*;");
}
