//! The syntax of `--service`: a comma-separated list of `NAME:PORT`, each followed by its `KEY=VALUE` attributes.

use std::collections::BTreeSet;

use coterie_common::identity::seed_list::{parse_host, parse_port};
use coterie_common::{ServiceInstance, check_service_name};

/// The port of an instance that has none.
const NO_PORT: &str = "none";

/// One instance of the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Declaration {
    pub(super) instance: ServiceInstance,
    /// Whether the instance is only a name and a port, which an advertisement can hold.
    pub(super) is_plain: bool,
}

/// The instances of one `--service` option.
#[derive(Clone, Debug)]
pub(super) struct Declarations(pub(super) Vec<Declaration>);

/// Parses one value of `--service`.
pub(super) fn parse_declarations(text: &str) -> Result<Declarations, String> {
    let mut declarations = Vec::<Declaration>::new();
    let mut given = BTreeSet::new();
    for item in split_items(text) {
        match (item.split_once('='), declarations.last_mut()) {
            (Some((key, value)), Some(last)) => {
                if key != "tag" && !given.insert(key.to_owned()) {
                    return Err(format!(
                        "{key:?} is given twice for one instance of {}",
                        last.instance.service
                    ));
                }
                set_attribute(&mut last.instance, key, value)?;
                last.is_plain = false;
            }
            (Some(_), None) => return Err(format!("expected NAME:PORT, such as web:8000, before {item:?}")),
            (None, _) => {
                let hint = if given.is_empty() && declarations.iter().all(|it| it.is_plain) {
                    ""
                } else {
                    r"; write a comma in a value as \,"
                };
                declarations.push(parse_name_and_port(&item).map_err(|error| error + hint)?);
                given.clear();
            }
        }
    }
    for Declaration { instance, .. } in &declarations {
        instance.check().map_err(|error| error.to_string())?;
    }
    Ok(Declarations(declarations))
}

/// Returns whether `text` can be the ID of an instance on the command line, and so can precede `=` in a check.
pub(super) fn is_id(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Splits `text` at each comma without a backslash before it. Like other lists, it may have spaces and empty items.
fn split_items(text: &str) -> Vec<String> {
    let mut items = vec![String::new()];
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let escaped_comma = characters.next_if(|next| character == '\\' && *next == ',');
        match items.last_mut() {
            Some(item) if character != ',' => item.push(escaped_comma.unwrap_or(character)),
            _ => items.push(String::new()),
        }
    }
    let is_list = items.len() > 1;
    items.iter().map(|item| item.trim().to_owned()).filter(|item| !is_list || !item.is_empty()).collect()
}

fn parse_name_and_port(item: &str) -> Result<Declaration, String> {
    let (name, port) = item
        .split_once(':')
        .ok_or_else(|| format!("expected NAME:PORT, such as web:8000, but got {item:?}"))?;
    check_service_name(name).map_err(|error| error.to_string())?;
    let port = if port == NO_PORT { 0 } else { parse_port(port)? };
    Ok(Declaration { instance: ServiceInstance::new(name, port), is_plain: port != 0 })
}

fn set_attribute(instance: &mut ServiceInstance, key: &str, value: &str) -> Result<(), String> {
    match (key, key.strip_prefix("meta.")) {
        ("id", _) if is_id(value) => value.clone_into(&mut instance.id),
        ("id", _) => {
            return Err(format!("invalid id {value:?}: use ASCII letters, digits, '-', '_' and '.'"));
        }
        ("address", _) => instance.address = Some(parse_host(value)?),
        ("tag", _) => instance.tags.push(value.to_owned()),
        ("weight", _) => {
            let weight = value.parse().ok().filter(|weight| *weight > 0);
            instance.weight = weight.ok_or_else(|| format!("weight {value:?} is not between 1 and 65535"))?;
        }
        (_, Some(name)) => drop(instance.metadata.insert(name.to_owned(), value.to_owned())),
        (_, None) => {
            return Err(format!(
                r"unknown attribute {key:?}: use id, address, tag, meta.KEY or weight, and write a comma in a value as \,"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_belong_to_the_preceding_service() {
        let text =
            r"api:81, web:80,id=web-2,address=[::1],tag=a=b\, c,tag=d\e,meta.k=v=w,weight=7,,job:none,";
        let detailed = ServiceInstance::new("web", 80)
            .with_id("web-2")
            .with_address("::1")
            .with_tag("a=b, c")
            .with_tag(r"d\e")
            .with_metadata("k", "v=w")
            .with_weight(7);
        let expected = [
            (ServiceInstance::new("api", 81), true),
            (detailed, false),
            (ServiceInstance::new("job", 0), false),
        ];
        assert_eq!(
            parse_declarations(text).unwrap().0,
            expected.map(|(instance, is_plain)| Declaration { instance, is_plain })
        );
    }

    #[test]
    fn error_names_the_mistake() {
        for (text, cause) in [
            ("", "expected NAME:PORT"),
            ("id=a,web:80", "before \"id=a\""),
            ("web:80,tag=a,b", r#"got "b"; write a comma in a value as \,"#),
            ("web:80,tag=a,b=c", "unknown attribute \"b\""),
            ("web:80,id=a,id=b", "\"id\" is given twice"),
            ("web:80,meta.a=1,meta.a=2", "\"meta.a\" is given twice"),
            ("web:80,id=a/b", "invalid id"),
            ("web:80,address=db:5432", "not an IP address or a host name"),
            ("web:80,address=0.0.0.0", "wildcard"),
            ("web:80,weight=0", "between 1 and 65535"),
            ("web:80,weight=65536", "between 1 and 65535"),
        ] {
            let error = parse_declarations(text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
