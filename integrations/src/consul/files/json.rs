//! Parses a JSON file of definitions. It may have comments and trailing commas.

use coterie_common::base::text::json_syntax;
use jsonc_parser::ast::Value as Ast;
use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, parse_to_ast};
use serde_json::Value;

use super::tree::{Content, Lines, Mistake, Node, check_depth};

pub(super) fn parse(text: &str) -> Result<Node, Mistake> {
    let parsed = parse_to_ast(text, &CollectOptions::default(), &json_syntax()).map_err(|error| Mistake {
        line: error.line_display(),
        cause: format!("invalid JSON: {}", error.kind()),
    })?;
    let empty = || Mistake { line: 1, cause: "the file has no value; delete it, or write {}".to_owned() };
    let lines = Lines::new(text.match_indices('\n').map(|(position, _)| position));
    convert(parsed.value.ok_or_else(empty)?, &lines, 0)
}

fn convert(value: Ast<'_>, lines: &Lines, depth: usize) -> Result<Node, Mistake> {
    let line = lines.at(value.start());
    check_depth(depth, line)?;
    let inner = |value| convert(value, lines, depth + 1);
    let content = match value {
        Ast::NullKeyword(_) => Content::Scalar(Value::Null),
        Ast::BooleanLit(flag) => Content::Scalar(flag.value.into()),
        Ast::StringLit(text) => Content::Scalar(text.value.into()),
        Ast::NumberLit(number) => Content::Scalar(Value::Number(
            number.value.parse().map_err(|_| Mistake { line, cause: "invalid JSON number".to_owned() })?,
        )),
        Ast::Array(list) => Content::List(list.elements.into_iter().map(inner).collect::<Result<_, _>>()?),
        Ast::Object(object) => {
            let entries =
                object.properties.into_iter().map(|it| Ok((it.name.into_string(), inner(it.value)?)));
            Content::Object(entries.collect::<Result<_, _>>()?)
        }
    };
    Ok(Node { line, content })
}
