//! The syntax of tags on the command line.

use coterie_common::net::variables::list_items;

/// The tags of one `--tag` option.
#[derive(Clone, Debug)]
pub(super) struct TagList(pub(super) Vec<(String, String)>);

/// Parses a `key=value` tag.
pub fn parse_tag(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        Some(_) | None => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Parses comma-separated tags. If some item is not a tag, the values have commas. A comma then separates only if a
/// plain key and `=` follow it.
pub(super) fn parse_tag_list(text: &str) -> Result<TagList, String> {
    if !text.contains(',') {
        return Ok(TagList(vec![parse_tag(text)?]));
    }
    if let Ok(tags) = list_items(text, ',').into_iter().map(parse_tag).collect() {
        return Ok(TagList(tags));
    }
    let is_plain = |key: &str| key.chars().all(|c| c.is_alphanumeric() || "-_./".contains(c));
    let mut items: Vec<String> = Vec::new();
    for part in text.split(',') {
        let starts_tag =
            part.trim_start().split_once('=').is_some_and(|(key, _)| !key.is_empty() && is_plain(key));
        match items.last_mut().filter(|_| !starts_tag) {
            Some(item) => item.extend([",", part]),
            None => items.push(part.to_owned()),
        }
    }
    let items = items
        .iter()
        .map(|item| item.trim_end_matches(|c: char| c == ',' || c.is_whitespace()).trim_start())
        .filter(|item| !item.is_empty());
    items.map(parse_tag).collect::<Result<_, _>>().map(TagList)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comma_separates_only_tags() {
        for (text, expected) in [
            (" x= a ", &[(" x", " a ")][..]),
            ("a=1, b c=2,,", &[("a", "1"), ("b c", "2")]),
            ("x=http://h/?a=1,b=2", &[("x", "http://h/?a=1"), ("b", "2")]),
            (",", &[]),
            ("x=a,b", &[("x", "a,b")]),
            ("x=80,443,, y=a,b, ", &[("x", "80,443"), ("y", "a,b")]),
            ("x=a, b,,c, y=d", &[("x", "a, b,,c"), ("y", "d")]),
            (r#"x={"a":1,"b":2,"c":"p=q"}"#, &[("x", r#"{"a":1,"b":2,"c":"p=q"}"#)]),
        ] {
            let tags = parse_tag_list(text).unwrap().0;
            let tags: Vec<_> = tags.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
            assert_eq!(tags, expected, "{text}");
        }
        for text in ["", "x", "=a", "a,x=b"] {
            assert_eq!(parse_tag_list(text).unwrap_err(), "expected KEY=VALUE", "{text}");
        }
    }
}
