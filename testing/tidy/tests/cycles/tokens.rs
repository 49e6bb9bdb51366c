//! Splits Rust source into the tokens that paths and module declarations need. The source must be valid.

#[derive(Debug, PartialEq)]
pub(super) enum Token<'a> {
    /// An identifier, a keyword or a number.
    Word(&'a str),
    /// `::` or one character of punctuation.
    Symbol(&'a str),
    /// An opening bracket, and the tokens up to its closing bracket.
    Group(char, Vec<Token<'a>>),
}

/// Consumes `source` up to the end of the current group. Drops comments, strings and characters.
pub(super) fn tokenize<'a>(source: &mut &'a str) -> Vec<Token<'a>> {
    let mut tokens = Vec::new();
    while let Some(first) = source.chars().next() {
        if let Some(rest) = after_comment(source).or_else(|| after_literal(source)) {
            *source = rest;
            continue;
        }
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let length = match first {
            ':' if source.starts_with("::") => 2,
            _ if is_word(first) => source.find(|c| !is_word(c)).unwrap_or(source.len()),
            _ => first.len_utf8(),
        };
        let (text, rest) = source.split_at(length);
        *source = rest;
        match first {
            '(' | '[' | '{' => tokens.push(Token::Group(first, tokenize(source))),
            ')' | ']' | '}' => break,
            _ if first.is_whitespace() => {}
            _ if is_word(first) => tokens.push(Token::Word(text)),
            _ => tokens.push(Token::Symbol(text)),
        }
    }
    tokens
}

/// If `source` starts with a comment, returns the text after it.
fn after_comment(source: &str) -> Option<&str> {
    if source.starts_with("//") {
        return Some(source.split_once('\n').map_or("", |(_, rest)| rest));
    }
    let mut rest = source.strip_prefix("/*")?;
    while !rest.starts_with("*/") {
        rest = if rest.starts_with("/*") { after_comment(rest)? } else { rest.strip_prefix(|_| true)? };
    }
    rest.strip_prefix("*/")
}

/// If `source` starts with a string or a character, returns the text after it.
fn after_literal(source: &str) -> Option<&str> {
    let source = source.trim_prefix(['b', 'c']);
    if let Some(raw) = source.strip_prefix('r') {
        let (hashes, quoted) = raw.split_at(raw.find(|c| c != '#')?);
        return Some(quoted.strip_prefix('"')?.split_once(&format!("\"{hashes}"))?.1);
    }
    let mut chars = source.chars();
    let quote = chars.next().filter(|c| matches!(c, '"' | '\''))?;
    let is_lifetime = quote == '\'' && !source.starts_with("'\\") && source.chars().nth(2) != Some('\'');
    if is_lifetime {
        return None;
    }
    loop {
        match chars.next()? {
            '\\' => _ = chars.next(),
            c if c == quote => return Some(chars.as_str()),
            _ => {}
        }
    }
}
