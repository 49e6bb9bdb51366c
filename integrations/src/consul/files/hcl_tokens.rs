//! Splits a text in the first version of HCL into tokens, and decodes its literals.

use serde_json::Value;

/// Returns the tokens other than white space and comments, each with its line.
pub(super) fn tokens(mut text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut next_line = 1;
    let all = std::iter::from_fn(move || {
        let (line, (token, rest)) = (next_line, text.split_at(token_length(text)?));
        (text, next_line) = (rest, line + token.matches('\n').count());
        Some((line, token))
    });
    all.filter(|(_, token)| !is_blank(token))
}

fn token_length(text: &str) -> Option<usize> {
    let first = text.chars().next()?;
    let until = |ends: fn(char) -> bool| text.find(ends).unwrap_or(text.len());
    Some(match first {
        '"' => string_length(text),
        '#' | '/' if first == '#' || text.starts_with("//") => until(|it| it == '\n'),
        '/' if text.starts_with("/*") => text[2..].find("*/").map_or(text.len(), |end| end + 4),
        '<' if text.starts_with("<<") => heredoc_length(text),
        _ if first.is_whitespace() => until(|it| !it.is_whitespace()),
        _ if is_word_character(first) => until(|it| !is_word_character(it)),
        _ => first.len_utf8(),
    })
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || "_-+.".contains(character)
}

/// Returns whether `token` is white space or a comment.
fn is_blank(token: &str) -> bool {
    token.starts_with(char::is_whitespace)
        || token.starts_with('#')
        || token.starts_with("//")
        || (token.starts_with("/*") && token[2..].ends_with("*/"))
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

/// Returns the key or label that `token` is, or `None` if it is no word and no string.
pub(super) fn key(token: &str) -> Option<Result<String, String>> {
    let word = || token.starts_with(is_word_character).then(|| Ok(token.to_owned()));
    token.strip_prefix('"').map(string).or_else(word)
}

/// Returns the value of a literal.
pub(super) fn literal(token: &str) -> Result<Value, String> {
    match token {
        "true" | "false" => Ok((token == "true").into()),
        "null" => Ok(Value::Null),
        _ if token.starts_with('"') => string(&token[1..]).map(Value::from),
        _ if token.starts_with("<<") => heredoc(token).map(Value::from),
        _ if token.starts_with(is_word_character) => {
            number(token).ok_or_else(|| "expected a literal value; put text in double quotes".to_owned())
        }
        _ => Err(unexpected("a value", token)),
    }
}

pub(super) fn unexpected(expected: &str, token: &str) -> String {
    match token {
        "" => format!("invalid HCL: expected {expected} before the end of the file"),
        _ if token.starts_with("/*") => "invalid HCL: this comment is not closed".to_owned(),
        // A string may be a secret.
        _ if token.starts_with(['"', '<']) => format!("invalid HCL: expected {expected} before the text"),
        _ => format!("invalid HCL: expected {expected} before `{token:.20}`"),
    }
}

fn number(word: &str) -> Option<Value> {
    let whole = word.strip_prefix("0x").map_or_else(|| word.parse(), |hex| i64::from_str_radix(hex, 16));
    whole
        .ok()
        .map(Value::from)
        .or_else(|| serde_json::Number::from_f64(word.parse().ok()?).map(Value::Number))
}

/// Decodes a string after its opening quote.
fn string(mut rest: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    while let Some(end) = rest.find(['"', '\\']) {
        bytes.extend(&rest.as_bytes()[..end]);
        if rest[end..].starts_with('"') {
            return String::from_utf8(bytes).map_err(|_| "invalid HCL: the escapes are not UTF-8".to_owned());
        }
        rest = escape(&rest[end + 1..], &mut bytes)
            .ok_or(r"invalid HCL: unknown escape; write a backslash as \\")?;
    }
    Err("invalid HCL: the closing quote is missing".to_owned())
}

/// Decodes the escape after a backslash, and returns the rest of `text`.
fn escape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let kind = text.chars().next()?;
    let (digits, radix) = match kind {
        '0'..='7' => (0..3, 8),
        'x' => (1..3, 16),
        'u' => (1..5, 16),
        'U' => (1..9, 16),
        _ => {
            bytes.push(b"\x07\x08\x0c\n\r\t\x0b\\\"/"["abfnrtv\\\"/".find(kind)?]);
            return text.get(1..);
        }
    };
    let code = u32::from_str_radix(text.get(digits.clone())?, radix).ok()?;
    match kind {
        'u' | 'U' => bytes.extend(char::from_u32(code)?.to_string().bytes()),
        _ => bytes.push(code.try_into().ok()?),
    }
    text.get(digits.end..)
}

/// Decodes a heredoc. After `<<-`, its lines lose their common indentation.
fn heredoc(token: &str) -> Result<String, String> {
    let mut lines = token.split('\n');
    let marker = lines.next().unwrap_or_default().trim_start_matches(['<', '-']).trim();
    if marker.is_empty() || lines.next_back().map(str::trim) != Some(marker) {
        return Err("invalid HCL: the marker that ends this heredoc is missing".to_owned());
    }
    let indentation = lines.clone().filter_map(|line| line.find(|it| it != ' ' && it != '\t')).min();
    let indentation = indentation.filter(|_| token.starts_with("<<-")).unwrap_or(0);
    Ok(lines.flat_map(|line| [line.get(indentation..).unwrap_or_default(), "\n"]).collect())
}
