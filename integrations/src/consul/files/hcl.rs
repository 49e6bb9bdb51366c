//! Parses an HCL file of definitions. Values must be literal, as in Consul.

use hcl_edit::Span;
use hcl_edit::expr::{Expression, ObjectKey};
use hcl_edit::parser::parse_body;
use hcl_edit::structure::{Body, Structure};
use hcl_edit::template::Element;
use serde_json::Value;

use super::hcl_layout::to_second_version;
use super::tree::{Content, Lines, Mistake, Node};

/// The maximum number of labels of a block. Each is one level of nesting.
const LABELS_MAX: usize = 2;

pub(super) fn parse(text: &str) -> Result<Node, Mistake> {
    let (text, lines) = to_second_version(text)?;
    let body = parse_body(&text).map_err(|error| Mistake {
        line: lines.at(error.location().offset()),
        cause: format!("invalid HCL: {}", error.message()),
    })?;
    Ok(Node { line: 1, content: body_of(&body, &lines)? })
}

fn line_of(item: &impl Span, lines: &Lines) -> usize {
    lines.at(item.span().unwrap_or_default().start)
}

fn body_of(body: &Body, lines: &Lines) -> Result<Content, Mistake> {
    let entry = |structure: &Structure| match structure {
        Structure::Attribute(attribute) => {
            Ok((attribute.key.as_str().to_owned(), value_of(&attribute.value, lines)?))
        }
        Structure::Block(block) => {
            let line = line_of(&block.ident, lines);
            let inner = Node { line, content: body_of(&block.body, lines)? };
            if block.labels.len() > LABELS_MAX {
                return Err(inner.mistake("the block has too many labels"));
            }
            let labelled = block.labels.iter().rev().fold(inner, |node, label| Node {
                line,
                content: Content::Object(vec![(label.as_str().to_owned(), node)]),
            });
            Ok((block.ident.as_str().to_owned(), labelled))
        }
    };
    body.iter().map(entry).collect::<Result<_, _>>().map(Content::Object)
}

fn value_of(expression: &Expression, lines: &Lines) -> Result<Node, Mistake> {
    let line = line_of(expression, lines);
    let not_literal =
        || Mistake { line, cause: "expected a literal value; put text in double quotes".to_owned() };
    let content = match expression {
        Expression::Null(_) => Content::Scalar(Value::Null),
        Expression::Bool(flag) => Content::Scalar((*flag.value()).into()),
        Expression::String(text) => Content::Scalar(text.as_str().into()),
        Expression::Number(number) => {
            Content::Scalar(number.as_i64().map_or_else(|| number.as_f64().into(), Value::from))
        }
        Expression::HeredocTemplate(heredoc) => {
            let parts = heredoc.template.iter().map(Element::as_literal).map(|part| Some(part?.as_str()));
            Content::Scalar(parts.collect::<Option<String>>().ok_or_else(not_literal)?.into())
        }
        Expression::Array(items) => {
            Content::List(items.iter().map(|item| value_of(item, lines)).collect::<Result<_, _>>()?)
        }
        Expression::Object(object) => {
            let entries = object.iter().map(|(key, value)| {
                let key = match key {
                    ObjectKey::Ident(name) => name.as_str(),
                    ObjectKey::Expression(key) => key.as_str().ok_or_else(not_literal)?,
                };
                Ok((key.to_owned(), value_of(value.expr(), lines)?))
            });
            Content::Object(entries.collect::<Result<_, _>>()?)
        }
        _ => return Err(not_literal()),
    };
    Ok(Node { line, content })
}
