//! Rewrites the first version of HCL, which Consul reads, into the second, which the library parses.
//!
//! The first version needs no line break between fields, allows a comma after each, lets a key be quoted or contain a dot,
//! allows a block within a value, and has no templates. A text in the second version keeps its meaning, except that
//! `${` and `%{` stay text.

use super::tree::{Lines, Mistake};

/// The blocks whose keys are any text. They become values, because only those can have quoted keys.
const MAPS: [&str; 2] = ["meta", "header"];

/// What an open bracket has started.
#[derive(Clone, Copy, PartialEq)]
enum Open {
    Block,
    Object,
    List,
}

/// Returns the rewritten text, and the original line of each of its positions.
pub(super) fn to_second_version(text: &str) -> Result<(String, Lines), Mistake> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let tokens = tokens(&text);
    let (mut output, mut breaks) = (String::new(), Vec::new());
    // Each open bracket with its line.
    let mut open: Vec<(Open, usize)> = Vec::new();
    let (mut previous, mut follows_key) = ("", false);
    for (position, &token) in tokens.iter().enumerate() {
        if is_blank(token) {
            // The library does not allow a line break between a key and its value, so each becomes a space.
            breaks.extend(token.matches('\n').map(|_| output.len()));
            output.push(' ');
            continue;
        }
        let next = tokens[position + 1..].iter().copied().find(|it| !is_blank(it)).unwrap_or_default();
        let inside = open.last().map_or(Open::Block, |(kind, _)| *kind);
        match token {
            "{" => {
                let is_value = inside == Open::List || matches!(previous, "=" | ":");
                let is_block = !is_value && inside == Open::Block && !MAPS.contains(&previous);
                output.push_str(if is_value || is_block { "{\n" } else { "= {\n" });
                open.push((if is_block { Open::Block } else { Open::Object }, breaks.len() + 1));
            }
            "[" => {
                output.push('[');
                open.push((Open::List, breaks.len() + 1));
            }
            "}" | "]" => {
                output.extend(["\n", token]);
                open.pop();
            }
            _ if token.starts_with('"') && !is_closed(token) => {
                return Err(Mistake {
                    line: breaks.len() + 1,
                    cause: "invalid HCL: the closing quote is missing".to_owned(),
                });
            }
            "," if inside != Open::List => output.push('\n'),
            // A word that follows another one without an assignment is the label of a block.
            _ if is_word(token) && inside != Open::List && !matches!(previous, "=" | ":") => {
                let name = token.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(token);
                let is_label = follows_key && next != "=";
                let key = match inside {
                    _ if is_label => token.to_owned(),
                    Open::Block if name.chars().all(is_word_character) => format!("\n{name}"),
                    _ => format!("\n\"{name}\""),
                };
                output.push_str(&key);
            }
            _ => {
                let start = output.len();
                output.push_str(&token.replace("${", "$${").replace("%{", "%%{"));
                breaks.extend(output[start..].match_indices('\n').map(|(at, _)| start + at));
                // The marker that ends a heredoc must end its line.
                output.extend(token.starts_with("<<").then_some('\n'));
            }
        }
        follows_key = is_word(token) && !matches!(previous, "=" | ":");
        previous = token;
    }
    match open.last() {
        Some((_, line)) => {
            Err(Mistake { line: *line, cause: "invalid HCL: this bracket is not closed".to_owned() })
        }
        None => Ok((output + "\n", Lines::new(breaks))),
    }
}

/// Returns whether `token` is a name, a number or a string.
fn is_word(token: &str) -> bool {
    token.starts_with(|first: char| first == '"' || is_word_character(first))
}

/// Returns whether a string has its closing quote.
fn is_closed(string: &str) -> bool {
    string_length(&format!("{string} ")) == string.len()
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || "_-.".contains(character)
}

/// Returns whether `token` is white space or a comment.
fn is_blank(token: &str) -> bool {
    token.starts_with(char::is_whitespace)
        || token.starts_with('#')
        || token.starts_with("//")
        || (token.starts_with("/*") && token[2..].ends_with("*/"))
}

/// Splits `text` into white space, comments, strings, heredocs, words and single characters.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let until = |ends: &dyn Fn(char) -> bool| text.find(ends).unwrap_or(text.len());
        let length = match first {
            '"' => string_length(text),
            '#' | '/' if first == '#' || text.starts_with("//") => until(&|it| it == '\n'),
            '/' if text.starts_with("/*") => text[2..].find("*/").map_or(text.len(), |end| end + 4),
            '<' if text.starts_with("<<") => heredoc_length(text),
            _ if first.is_whitespace() => until(&|it| !it.is_whitespace()),
            _ if is_word_character(first) => until(&|it| !is_word_character(it)),
            _ => first.len_utf8(),
        };
        let (token, rest) = text.split_at(length);
        tokens.push(token);
        text = rest;
    }
    tokens
}

/// Returns the length of the string at the start of `text`. One without a closing quote ends with its line.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (position, character) in text.char_indices().skip(1) {
        match character {
            '\n' => return position,
            '"' if !is_escaped => return position + 1,
            _ => is_escaped = character == '\\' && !is_escaped,
        }
    }
    text.len()
}

/// Returns the length of the heredoc at the start of `text`, without its last line break.
fn heredoc_length(text: &str) -> usize {
    let mut lines = text.split('\n');
    let head = lines.next().unwrap_or_default();
    let (marker, mut length) = (head.trim_start_matches(['<', '-']).trim(), head.len());
    for line in lines {
        length += 1 + line.len();
        if line.trim() == marker {
            break;
        }
    }
    length
}
