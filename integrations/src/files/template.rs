//! Renders a `--template` from the view.
//!
//! Any member can join without a tag, and that must not stop the file from being updated. So a missing tag is allowed
//! in a condition, where it is false and equals no text. Printing a missing tag is an error, because an empty place
//! would make a broken configuration file.
//!
//! Members choose their own tags. `tags` therefore has control characters escaped, so that no tag can add a line.
//! The same holds for the IDs, tags and metadata of instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use coterie_common::base::log_event::escape_controls;
use coterie_common::{Catalog, Endpoint, Member, ServiceInstance, View, check_catalog_name};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Enumerator, Object};
use minijinja::{Environment, Error, ErrorKind, UndefinedBehavior, Value, context, escape_formatter};

use crate::http::instances::{address_of, port_of};

/// The template's name in error messages.
const NAME: &str = "template";

/// The variables that a template is given.
const VARIABLES: [&str; 4] = ["epoch", "members", "services", "instances"];

/// A compiled template.
#[derive(Debug)]
pub(crate) struct Template(Environment<'static>);

/// Describes the last tag that a template looked up and did not find.
type LastMissing = Arc<Mutex<Option<String>>>;

/// The owner of a map of texts.
#[derive(Debug)]
enum Owner {
    /// A member, whose map is its tags.
    Member(Arc<Member>),
    /// An instance and its member. The map is the instance's metadata.
    Instance(Arc<Member>, Arc<ServiceInstance>),
}

impl Owner {
    fn pairs(&self) -> &BTreeMap<String, String> {
        match self {
            Owner::Member(member) => &member.tags,
            Owner::Instance(_, instance) => &instance.metadata,
        }
    }

    fn describe_missing(&self, key: &str) -> String {
        let key = escape_controls(key);
        match self {
            Owner::Member(member) => format!("member {} has no tag `{key}`", member.id.address),
            Owner::Instance(member, instance) => {
                let id = escape_controls(&instance.id);
                format!("instance `{id}` of member {} has no metadata `{key}`", member.id.address)
            }
        }
    }
}

/// A member's tags or an instance's metadata, as a template sees them.
#[derive(Debug)]
struct Pairs {
    owner: Owner,
    last_missing: LastMissing,
    /// Whether control characters are left as they are.
    is_raw: bool,
}

impl Pairs {
    fn text(&self, text: &str) -> Value {
        if self.is_raw { Value::from(text) } else { Value::from(&*escape_controls(text)) }
    }
}

impl Object for Pairs {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let (tags, key) = (self.owner.pairs(), key.as_str()?);
        // A loop over the tags looks up the escaped keys.
        let by_escaped_key =
            || tags.iter().find(|(own, _)| escape_controls(own) == key).map(|(_, value)| value);
        let value = tags.get(key).or_else(by_escaped_key);
        let missing = value.is_none().then(|| self.owner.describe_missing(key));
        *self.last_missing.lock().unwrap_or_else(PoisonError::into_inner) = missing;
        value.map(|value| self.text(value))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.owner.pairs().keys().map(|key| self.text(key)).collect())
    }
}

/// The available instances of each service, as a template sees them.
///
/// Every valid name has a list. Otherwise a template could fail when the last instance dies, and the file would keep it.
#[derive(Debug)]
struct Services(BTreeMap<String, Value>);

impl Object for Services {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let name = key.as_str().filter(|name| check_catalog_name(name).is_ok())?;
        Some(self.0.get(name).cloned().unwrap_or_else(|| Vec::<Value>::new().into()))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.0.keys().map(|name| name.as_str().into()).collect())
    }
}

impl Template {
    /// Compiles `source`. As in Jinja, every line ending becomes a line feed.
    pub(crate) fn new(source: &str) -> Result<Self, Error> {
        let mut environment = Environment::new();
        environment.set_syntax(
            SyntaxConfig::builder()
                .keep_trailing_newline(true)
                .trim_blocks(true)
                .lstrip_blocks(true)
                .build()?,
        );
        environment.add_test("word", |value: Value| value.as_str().is_some_and(is_word));
        environment.add_template_owned(NAME, source.replace("\r\n", "\n").replace('\r', "\n"))?;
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
    pub(crate) fn render(&self, view: &View, catalog: &Catalog) -> Result<String, String> {
        let last_missing = LastMissing::default();
        let pairs = |owner, is_raw| {
            Value::from_object(Pairs { owner, last_missing: Arc::clone(&last_missing), is_raw })
        };
        let tags = |member: &Arc<Member>, is_raw| pairs(Owner::Member(Arc::clone(member)), is_raw);
        let instance = |member: &Arc<Member>, endpoint: &Endpoint| {
            let own = &endpoint.instance;
            let metadata = |is_raw| pairs(Owner::Instance(Arc::clone(member), Arc::clone(own)), is_raw);
            let escaped = |text: &String| Value::from(&*escape_controls(text));
            context! {
                service => own.service.as_str(),
                id => escaped(&own.id),
                key => instance_key(endpoint),
                host => endpoint.host(),
                // Printing an undefined value fails, where a substitute would point to a wrong address.
                address => address_of(endpoint).map_or(Value::UNDEFINED, Value::from),
                ip => endpoint.ip().map_or(Value::UNDEFINED, |ip| ip.to_string().into()),
                port => port_of(endpoint).map_or(Value::UNDEFINED, Value::from),
                weight => own.weight,
                health => own.health.to_string(),
                draining => endpoint.is_draining(),
                available => endpoint.is_available(),
                instance_tags => own.tags.iter().map(escaped).collect::<Vec<_>>(),
                raw_instance_tags => own.tags.iter().map(|tag| Value::from(tag.as_str())).collect::<Vec<_>>(),
                metadata => metadata(false),
                raw_metadata => metadata(true),
                member => member.id.address.to_string(),
                incarnation => member.id.incarnation.0,
                tags => tags(member, false),
                raw_tags => tags(member, true),
            }
        };
        let member = |member: &Arc<Member>| {
            let address = member.id.address;
            let advertisement = catalog.advertisement_of(member.id);
            let services = advertisement.into_iter().flat_map(|own| &own.services).map(|(name, service)| {
                (name.clone(), context! { port => service.port, healthy => service.is_healthy })
            });
            let endpoints = catalog.endpoints_of(member.id);
            context! {
                address => address.to_string(),
                ip => address.ip().to_string(),
                port => address.port(),
                incarnation => member.id.incarnation.0,
                tags => tags(member, false),
                raw_tags => tags(member, true),
                services => Value::from_object(services.collect::<BTreeMap<String, Value>>()),
                instances => endpoints.iter().map(|endpoint| instance(member, endpoint)).collect::<Vec<_>>(),
                draining => advertisement.is_some_and(|own| own.is_draining),
            }
        };
        let members: BTreeMap<_, _> = view.members().map(|member| (member.id, member)).collect();
        let (mut services, mut instances) = (BTreeMap::new(), BTreeMap::new());
        for name in catalog.endpoint_names() {
            let (mut one_per_member, mut all) = (Vec::new(), Vec::new());
            let mut listed = BTreeSet::new();
            for endpoint in catalog.available_endpoints(name) {
                // The catalog may be ahead of the view.
                let Some(member) = members.get(&endpoint.member) else { continue };
                let value = instance(member, endpoint);
                // Released templates print `ip` and `port`, and name a server after its member.
                if endpoint.ip().is_some() && port_of(endpoint).is_some() && listed.insert(member.id) {
                    one_per_member.push(value.clone());
                }
                all.push(value);
            }
            services.insert(name.to_owned(), Value::from(one_per_member));
            instances.insert(name.to_owned(), Value::from(all));
        }
        let variables = context! {
            epoch => view.epoch.0,
            members => view.members().map(member).collect::<Vec<_>>(),
            services => Value::from_object(Services(services)),
            instances => Value::from_object(Services(instances)),
        };
        self.0.get_template(NAME).and_then(|template| template.render(variables)).map_err(|error| {
            match last_missing.lock().unwrap_or_else(PoisonError::into_inner).take() {
                Some(missing) if error.kind() == ErrorKind::UndefinedError => format!("{error}: {missing}"),
                _ => error.to_string(),
            }
        })
    }
}

/// Returns a word that no other instance of the same service has: the member's incarnation, then the encoded ID.
fn instance_key(endpoint: &Endpoint) -> String {
    let (incarnation, instance) = (endpoint.member.incarnation.0, &endpoint.instance);
    if instance.id == instance.service {
        return incarnation.to_string();
    }
    let encode = |byte: u8| match byte {
        b'-' | b'.' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("_{byte:02x}"),
    };
    format!("{incarnation}-{}", instance.id.bytes().map(encode).collect::<String>())
}

/// Whether `text` is one word in the usual configuration formats, and is neither an option nor a path.
fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

#[cfg(test)]
mod tests {
    use coterie_common::{
        Address, Advertisement, Epoch, Health, Incarnation, MemberId, RunId, Service, Tags, Wire,
    };

    use super::*;

    /// Renders `body` for a member with `role=web` at port 1 and a member without tags at port 2.
    fn render(body: &str) -> Result<String, String> {
        render_with([("role".into(), "web".into())].into(), body)
    }

    fn render_with(tags: Tags, body: &str) -> Result<String, String> {
        let member = |port, tags| {
            let id =
                MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(1) };
            Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(1) })
        };
        let view = View::new(Epoch(9), [member(1, tags), member(2, Tags::new())]);
        // The second member is draining, and the third is not in the view yet.
        let mut catalog = Catalog::default();
        for port in 1..=3 {
            let web = Service { port: 8_000 + port, is_healthy: true };
            let api = Service { port: 9_000, is_healthy: false };
            let services = [("web".to_owned(), web), ("my-api".to_owned(), api)].into();
            catalog
                .set(member(port, Tags::new()).id, Some(Advertisement { services, is_draining: port == 2 }));
        }
        Template::new(&format!("{{% for m in members %}}{body}{{% endfor %}}"))
            .unwrap()
            .render(&view, &catalog)
    }

    #[test]
    fn services_have_only_available_instances() {
        let once = |body: &str| render(&format!("{{% if loop.first %}}{body}{{% endif %}}")).unwrap();
        let fields =
            "{{ i.address }} {{ i.ip }} {{ i.port }} {{ i.member }} {{ i.incarnation }} {{ i.tags.role }}";
        let web = once(&format!("{{% for i in services.web %}}{fields}{{% endfor %}}"));
        assert_eq!(web, "10.0.0.1:8001 10.0.0.1 8001 10.0.0.1:1 1 web");
        let counts =
            once("{% for name, all in services | items %}{{ name }}={{ all | length }} {% endfor %}");
        assert_eq!(counts, "my-api=0 web=1 ");
        assert_eq!(
            once("{{ services.absent | length }} {{ 'some' if services['my-api'] else 'none' }}"),
            "0 none"
        );
    }

    /// Renders `source` for one member with five instances of `web`.
    fn render_instances(source: &str) -> Result<String, String> {
        let id = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(4) };
        let member = Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) };
        let web = |id: &str, port| ServiceInstance::new("web", port).with_id(id);
        let mut catalog = Catalog::default();
        let instances = vec![
            web("a", 80).with_address("db.example"),
            web("b", 0),
            web("c:1", 81)
                .with_address("::7")
                .with_weight(3)
                .with_tag("x\u{2028}y")
                .with_metadata("k", "v\nw"),
            web("d", 82).with_health(Health::Degraded),
            web("e", 83).with_health(Health::Unhealthy),
        ];
        catalog.set_instances(id, instances);
        Template::new(source).unwrap().render(&View::new(Epoch(9), [Arc::new(member)]), &catalog)
    }

    #[test]
    fn instances_are_complete_and_services_fit_released_templates() {
        let list = |list: &str, body: &str| {
            render_instances(&format!("{{% for i in {list} %}}{body};{{% endfor %}}"))
        };
        let all = list(
            "instances.web",
            "{{ i.key }} {{ i.address | default(i.host) }} {{ i.weight }} {{ i.health }}",
        );
        let expected = "4-a db.example:80 1 healthy;4-b 10.0.0.1 1 healthy;4-c_3a1 [::7]:81 3 healthy;\
                        4-d 10.0.0.1:82 1 degraded;";
        assert_eq!(all.as_deref(), Ok(expected));
        assert_eq!(list("services.web", "{{ i.id }} {{ i.ip }} {{ i.port }}").as_deref(), Ok("c:1 ::7 81;"));
        assert_eq!(list("members[0].instances if not i.available", "{{ i.id }}").as_deref(), Ok("e;"));
        assert_eq!(list("instances.absent", "x").as_deref(), Ok(""));
        for field in ["ip", "port", "address"] {
            assert!(
                list("instances.web", &format!("{{{{ i.{field} }}}}")).unwrap_err().contains("undefined")
            );
        }
    }

    #[test]
    fn text_of_an_instance_cannot_add_a_line() {
        let fields =
            "{% set i = services.web[0] %}{{ i.instance_tags[0] }} {{ i.metadata.k }} {{ i.raw_metadata.k }}";
        assert_eq!(render_instances(fields).as_deref(), Ok("x\\u2028y v\\u000aw v\nw"));
        let error = render_instances("{{ instances.web[0].metadata.k }}").unwrap_err();
        assert!(error.ends_with("instance `a` of member 10.0.0.1:1 has no metadata `k`"), "{error}");
    }

    #[test]
    fn member_has_all_its_services_and_its_drain_state() {
        let body = "{{ m.services.web.port }}{{ ' sick' if not m.services['my-api'].healthy }}\
                    {{ ' draining' if m.draining }}{{ ' other' if m.services.other }};";
        assert_eq!(render(body).as_deref(), Ok("8001 sick;8002 sick draining;"));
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
            "m.tags.role is word",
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
    fn tag_cannot_add_a_line() {
        let render = |body| render_with([("a\nb".into(), "c\r\nd".into())].into(), body).unwrap();
        let escaped = render("{% for k, v in m.tags | items %}{{ k ~ '=' ~ v }}{% endfor %}");
        assert_eq!(escaped, r"a\u000ab=c\u000d\u000ad");
        assert_eq!(render("{% for k, v in m.raw_tags | items %}{{ k }}={{ v }}{% endfor %}"), "a\nb=c\r\nd");
    }

    #[test]
    fn word_has_no_separator() {
        for (name, expected) in
            [("web-1.eu_2", "1"), ("a b", ""), ("a;", ""), ("-x", ""), ("..", ""), ("", "")]
        {
            let tags = [("name".into(), name.into())].into();
            assert_eq!(render_with(tags, "{{ m.port if m.tags.name is word }}").unwrap(), expected, "{name}");
        }
    }

    #[test]
    fn misspelt_variable_is_an_error() {
        for body in ["{% for other in membres %}{% endfor %}", "{{ m.adress }}", "{{ m.tag.role }}"] {
            assert!(render(body).unwrap_err().contains("undefined"), "{body}");
        }
    }
}
