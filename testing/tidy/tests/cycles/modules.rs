//! Reads the modules of a crate and the paths that each names, without test code.

use std::collections::BTreeMap;

use super::tokens::Token::{self, Group, Symbol, Word};
use super::tokens::tokenize;

/// The segments of a path. The path of a crate's root module is empty.
pub(super) type Segments = Vec<String>;

#[derive(Default)]
pub(super) struct Module {
    /// Every path in an import or in the code, as it is written.
    pub(super) paths: Vec<Segments>,
    /// The path behind each imported or re-exported name.
    pub(super) imports: BTreeMap<String, Segments>,
}

pub(super) type Modules = BTreeMap<Segments, Module>;

/// Reads a crate. `source_of` returns the text of a module's file.
pub(super) fn read_crate(source_of: &dyn Fn(&[String]) -> String) -> Modules {
    let mut reader = Reader { source_of, modules: Modules::new() };
    reader.read_file(&[]);
    reader.modules
}

pub(super) fn child(parent: &[String], name: &str) -> Segments {
    [parent, &[name.to_owned()]].concat()
}

struct Reader<'a> {
    source_of: &'a dyn Fn(&[String]) -> String,
    modules: Modules,
}

impl Reader<'_> {
    fn read_file(&mut self, module: &[String]) {
        let source = (self.source_of)(module);
        let mut rest = source.as_str();
        let tokens = tokenize(&mut rest);
        assert!(rest.is_empty(), "the brackets of module {module:?} do not match");
        self.read_tokens(module, &tokens);
    }

    fn read_tokens<'a>(&mut self, module: &[String], mut tokens: &'a [Token<'a>]) {
        self.modules.entry(module.to_vec()).or_default();
        loop {
            tokens = match tokens {
                [Symbol("#"), Group('[', attribute), rest @ ..] if is_test_only(attribute) => {
                    after_item(rest)
                }
                [Word("mod"), Word(name), Symbol(";"), rest @ ..] => {
                    self.read_file(&child(module, name));
                    rest
                }
                [Word("mod"), Word(name), Group('{', body), rest @ ..] => {
                    self.read_tokens(&child(module, name), body);
                    rest
                }
                [Word("use"), rest @ ..] => self.modules.get_mut(module).unwrap().read_import(&[], rest),
                [Word(_), Symbol("::"), ..] => {
                    let (path, rest) = split_path(&[], tokens);
                    self.modules.get_mut(module).unwrap().paths.push(path);
                    rest
                }
                [Group(_, inner), rest @ ..] => {
                    self.read_tokens(module, inner);
                    rest
                }
                [_, rest @ ..] => rest,
                [] => return,
            };
        }
    }
}

impl Module {
    /// Records the import at the start of `tokens`, and returns the tokens after its path.
    fn read_import<'a>(&mut self, prefix: &[String], tokens: &'a [Token<'a>]) -> &'a [Token<'a>] {
        let (path, rest) = split_path(prefix, tokens);
        let name = match rest {
            [Group('{', list), rest @ ..] => {
                for item in list.split(|token| *token == Symbol(",")).filter(|item| !item.is_empty()) {
                    self.read_import(&path, item);
                }
                return rest;
            }
            [Symbol("*"), ..] => panic!("`use {}::*` could hide a cycle; name each item", path.join("::")),
            [Word("as"), Word(name), ..] => Some((*name).to_owned()),
            _ => path.last().cloned(),
        };
        self.imports.extend(name.map(|name| (name, path.clone())));
        self.paths.push(path);
        rest
    }
}

/// Appends the path at the start of `tokens` to `prefix`, without any `self`. Also returns the remaining tokens.
fn split_path<'a>(prefix: &[String], mut tokens: &'a [Token<'a>]) -> (Segments, &'a [Token<'a>]) {
    let mut path = prefix.to_vec();
    while let [Word(name), rest @ ..] = tokens {
        path.extend((*name != "self").then(|| (*name).to_owned()));
        let [Symbol("::"), next @ ..] = rest else { return (path, rest) };
        tokens = next;
    }
    (path, tokens)
}

fn is_test_only(attribute: &[Token<'_>]) -> bool {
    match attribute {
        [Word("cfg" | "all"), Group('(', terms)] => terms.contains(&Word("test")) || is_test_only(terms),
        _ => false,
    }
}

/// Returns the tokens after the first item, statement, field or variant.
fn after_item<'a>(tokens: &'a [Token<'a>]) -> &'a [Token<'a>] {
    let mut ends_at_comma = true;
    for (index, token) in tokens.iter().enumerate() {
        match token {
            Word("fn" | "impl" | "struct" | "enum" | "trait" | "type" | "const" | "static" | "let") => {
                ends_at_comma = false;
            }
            Symbol(",") if !ends_at_comma => {}
            Symbol("," | ";") | Group('{', _) => return &tokens[index + 1..],
            _ => {}
        }
    }
    &[]
}
