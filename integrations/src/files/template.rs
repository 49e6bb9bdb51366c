//! Renders a `--template` from the view.
//!
//! Any member can join without a tag, and that must not stop the file from being updated. So a missing tag is allowed
//! in a condition, where it is false and equals no text. Printing a missing tag is an error, because an empty place
//! would make a broken configuration file.

use std::sync::{Arc, Mutex, PoisonError};

use coterie_common::{Member, View};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Enumerator, Object};
use minijinja::{Environment, Error, ErrorKind, UndefinedBehavior, Value, context, escape_formatter};

/// The template's name in error messages.
const NAME: &str = "template";

/// The variables that a template is given.
const VARIABLES: [&str; 2] = ["epoch", "members"];

/// A compiled template.
#[derive(Debug)]
pub(crate) struct Template(Environment<'static>);

/// Describes the last tag that a template looked up and did not find.
type LastMissing = Arc<Mutex<Option<String>>>;

/// A member's tags as a template sees them.
#[derive(Debug)]
struct MemberTags {
    member: Arc<Member>,
    last_missing: LastMissing,
}

impl Object for MemberTags {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let value = self.member.tags.get(key.as_str()?);
        let missing =
            value.is_none().then(|| format!("member {} has no tag `{key}`", self.member.id.address));
        *self.last_missing.lock().unwrap_or_else(PoisonError::into_inner) = missing;
        value.map(|value| Value::from(value.as_str()))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.member.tags.keys().map(|key| Value::from(key.as_str())).collect())
    }
}

impl Template {
    /// Compiles `source`.
    pub(crate) fn new(source: String) -> Result<Self, Error> {
        let mut environment = Environment::new();
        environment.set_syntax(
            SyntaxConfig::builder()
                .keep_trailing_newline(true)
                .trim_blocks(true)
                .lstrip_blocks(true)
                .build()?,
        );
        environment.add_template_owned(NAME, source)?;
        // A misspelt variable stays an error everywhere: `for m in membres` must not render an empty list.
        let is_known = |name: &String| {
            VARIABLES.contains(&name.as_str()) || environment.globals().any(|(global, _)| global == name)
        };
        let has_typo = !environment.get_template(NAME)?.undeclared_variables(false).iter().all(is_known);
        environment.set_undefined_behavior(if has_typo {
            UndefinedBehavior::Strict
        } else {
            UndefinedBehavior::Lenient
        });
        let mut strict = Environment::empty();
        strict.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_formatter(move |output, state, value| {
            // `{{ "a" if false }}` is undefined too, and prints nothing. Only a strict comparison distinguishes them.
            if value.is_undefined()
                && strict.compile_expression("v == v")?.eval(context! { v => value.clone() }).is_err()
            {
                return Err(ErrorKind::UndefinedError.into());
            }
            escape_formatter(output, state, value)
        });
        Ok(Template(environment))
    }

    /// Renders the template. An error about a missing tag names the member and the tag.
    pub(crate) fn render(&self, view: &View) -> Result<String, String> {
        let last_missing = LastMissing::default();
        let member = |member: &Arc<Member>| {
            let address = member.id.address;
            let tags = MemberTags { member: Arc::clone(member), last_missing: Arc::clone(&last_missing) };
            context! {
                address => address.to_string(),
                ip => address.ip().to_string(),
                port => address.port(),
                incarnation => member.id.incarnation.0,
                tags => Value::from_object(tags),
            }
        };
        let variables =
            context! { epoch => view.epoch.0, members => view.members().map(member).collect::<Vec<_>>() };
        self.0.get_template(NAME).and_then(|template| template.render(variables)).map_err(|error| {
            match last_missing.lock().unwrap_or_else(PoisonError::into_inner).take() {
                Some(missing) if error.kind() == ErrorKind::UndefinedError => format!("{error}: {missing}"),
                _ => error.to_string(),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Epoch, Incarnation, MemberId, RunId, Tags, Wire};

    use super::*;

    /// Renders `body` for a member with `role=web` at port 1 and a member without tags at port 2.
    fn render(body: &str) -> Result<String, String> {
        let member = |port, tags| {
            let id =
                MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(1) };
            Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(1) })
        };
        let view =
            View::new(Epoch(9), [member(1, [("role".into(), "web".into())].into()), member(2, Tags::new())]);
        Template::new(format!("{{% for m in members %}}{body}{{% endfor %}}")).unwrap().render(&view)
    }

    #[test]
    fn missing_tag_is_false_in_a_condition() {
        let conditions = [
            "m.tags.role",
            "m.tags.role == 'web'",
            "m.tags['role'] in ['web', 'api']",
            "'we' in m.tags.role",
            "m.tags.role | upper == 'WEB'",
            "m.tags.role is defined",
            "'role' in m.tags",
            "m.tags.role is startingwith 'w'",
            "[m] | selectattr('tags.role', 'eq', 'web') | list",
            "m.tags.role and range(1)",
        ];
        for condition in conditions {
            let rendered = render(&format!("{{% if {condition} %}}{{{{ m.port }}}}{{% endif %}}"));
            assert_eq!(rendered.as_deref(), Ok("1"), "{condition}");
        }
        assert_eq!(render("{{ m.port if m.tags.role != 'web' }}").as_deref(), Ok("2"));
    }

    #[test]
    fn printing_a_missing_tag_names_the_member_and_the_tag() {
        let error = render("{{ m.tags.role }}").unwrap_err();
        assert!(error.ends_with("member 10.0.0.1:2 has no tag `role`"), "{error}");
        assert_eq!(render("{{ m.tags.role | default('-') }}").as_deref(), Ok("web-"));
        assert_eq!(
            render("{% for k, v in m.tags | items %}{{ k }}={{ v }}{% endfor %}").as_deref(),
            Ok("role=web")
        );
    }

    #[test]
    fn misspelt_variable_is_an_error() {
        for body in ["{% for other in membres %}{% endfor %}", "{{ m.adress }}", "{{ m.tag.role }}"] {
            assert!(render(body).unwrap_err().contains("undefined"), "{body}");
        }
    }
}
