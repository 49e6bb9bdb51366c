//! Parses the service definitions of `--services-dir`, which have the forms of Consul's configuration files.
//!
//! `json` and `hcl` turn a file into a `tree`. The converters of the agent's routes then read each service and check.

mod hcl;
mod hcl_tokens;
mod json;
mod settings;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coterie_common::base::limits::CHECKS_PER_MEMBER_MAX;
use coterie_common::{Health, check_catalog_name, check_instance_totals};
use serde_json::{Map, Value};

use super::agent::definitions::{Source, inner_check_of, service_of, single_check_of};
use super::agent::fields::{Fields, Invalid, normalize};
use crate::registrations::check::validate;
use crate::registrations::definition::{CheckDefinition, Declaration};
use crate::registrations::directory::{DefinitionFile, Parsed, ServicesDirectory};
use crate::registrations::id::RegistrationId;
use settings::Settings;
use tree::{Mistake, Node, to_object};

/// Reads and validates the definitions in `path`. An error names the file, the line and the cause.
pub fn open_services_directory(path: &Path, allows_scripts: bool) -> Result<ServicesDirectory, String> {
    ServicesDirectory::open(path, allows_scripts, parse_files)
}

pub(super) fn parse_files(files: &[DefinitionFile], allows_scripts: bool) -> Result<Parsed, String> {
    let mut reader = Reader {
        source: Source::File { allows_scripts },
        parsed: Parsed::default(),
        single_checks: Vec::new(),
        check_origins: BTreeMap::new(),
    };
    for file in files {
        reader.read_file(file).map_err(|it| format!("{}: {}", origin(&file.path, it.line), it.cause))?;
    }
    reader.finish()
}

fn origin(path: &Path, line: usize) -> String {
    format!("{}:{line}", path.display())
}

fn is_check(key: &str) -> bool {
    matches!(normalize(key).as_str(), "check" | "checks")
}

/// Gives the numbered TTL checks of the instance `id` the IDs that Consul would, which in a file counts the first
/// `singles` last. Our numbers are released. Returns a notice if one ID then stands for two TTL checks.
fn add_aliases(
    id: &str,
    checks: &mut [CheckDefinition],
    is_numbered: &[bool],
    singles: usize,
) -> Option<String> {
    let count = checks.len();
    for (position, check) in
        checks.iter_mut().enumerate().filter(|(at, it)| is_numbered[*at] && it.ttl.is_some())
    {
        let theirs = (position + count - singles) % count;
        check.alias = (theirs != position).then(|| format!("service:{id}:{}", theirs + 1));
    }
    let aliases: BTreeSet<_> = checks.iter().filter_map(|it| it.alias.as_ref()).collect();
    let id = &checks.iter().find(|it| it.ttl.is_some() && aliases.contains(&it.id))?.id;
    Some(format!(
        "{id:?} names another TTL check than in Consul, which numbers `checks` before `check`; give each an id"
    ))
}

/// Collects the definitions of several files.
struct Reader {
    source: Source,
    parsed: Parsed,
    /// The checks outside a service, each with its origin and the ID of its instance. That may be in a later file.
    single_checks: Vec<(String, RegistrationId, CheckDefinition)>,
    /// The origin of each check, by its ID.
    check_origins: BTreeMap<String, String>,
}

impl Reader {
    fn read_file(&mut self, DefinitionFile { path, is_hcl, text }: &DefinitionFile) -> Result<(), Mistake> {
        if text.trim().is_empty() {
            self.parsed
                .notices
                .push(format!("{}: the file is empty; delete it, or write a definition", path.display()));
            return Ok(());
        }
        let root = if *is_hcl { hcl::parse(text)? } else { json::parse(text)? };
        let mut settings = Settings::default();
        for (key, node) in root.entries()? {
            match normalize(key).as_str() {
                "service" | "services" => {
                    node.items().iter().try_for_each(|it| self.read_service(path, it))?;
                }
                "check" | "checks" => {
                    node.items().iter().try_for_each(|it| self.read_single_check(path, it))?;
                }
                _ => settings.read(key, node)?,
            }
        }
        self.parsed.only_passing = settings.only_passing.unwrap_or(self.parsed.only_passing);
        self.parsed.notices.extend(settings.notices().map(|notice| format!("{}: {notice}", path.display())));
        Ok(())
    }

    fn read_service(&mut self, path: &Path, node: &Node) -> Result<(), Mistake> {
        let (checks, others): (Vec<_>, Vec<_>) = node.entries()?.iter().partition(|(key, _)| is_check(key));
        // The check under `check` gets its number before those under `checks`, as in a request.
        let mut checks: Vec<_> =
            checks.iter().flat_map(|(key, it)| it.items().iter().map(|it| (key.len(), it))).collect();
        checks.sort_by_key(|(length, _)| *length);
        let (mut objects, mut lines, mut is_numbered, mut singles) = (Vec::new(), Vec::new(), Vec::new(), 0);
        for (key_length, check) in checks {
            let object = check_object(check)?;
            let fields = Fields::new(object.clone()).map_err(|it| check.locate(it))?;
            if !fields.is_unset() {
                // This finds the line of an error. `service_of` converts the check again, and gives it its ID.
                is_numbered
                    .push(inner_check_of(fields, self.source).map_err(|it| check.locate(it))?.id.is_empty());
                singles += usize::from(key_length == "check".len());
                objects.push(Value::Object(object));
                lines.push(check.line);
            }
        }
        let mut object = to_object(others)?;
        object.insert("checks".to_owned(), objects.into());
        let converted = Fields::new(object).and_then(|fields| service_of(fields, self.source));
        let (id, mut definition) = converted.map_err(|it| node.locate(it))?;
        let notice = add_aliases(&id, &mut definition.checks, &is_numbered, singles);
        self.parsed.notices.extend(notice.map(|notice| format!("{}: {notice}", origin(path, node.line))));
        let invalid_name =
            |text| node.locate(Invalid { field: Some("name".to_owned()), text, is_unsupported: false });
        check_catalog_name(&definition.service).map_err(invalid_name)?;
        definition
            .to_instance(&id, Health::Healthy)
            .check_for_catalog()
            .map_err(|it| node.mistake(it.to_string()))?;
        let id = RegistrationId::Instance(id);
        if let Some(other) = self.parsed.declarations.get(&id) {
            let other = &other.origin;
            return Err(node.mistake(format!("{other} also defines the {id}; give one of them another id")));
        }
        for (check, line) in definition.checks.iter().zip(lines) {
            self.add_check(path, line, check)?;
        }
        self.parsed.declarations.insert(id, Declaration { origin: origin(path, node.line), definition });
        let all = &self.parsed.declarations;
        let instances = Vec::from_iter(
            all.iter().map(|(id, it)| it.definition.to_instance(id.as_str(), Health::Healthy)),
        );
        check_instance_totals(&instances).map_err(|error| node.mistake(error.to_string()))
    }

    fn read_single_check(&mut self, path: &Path, node: &Node) -> Result<(), Mistake> {
        let converted = Fields::new(check_object(node)?).and_then(|it| single_check_of(it, self.source));
        let (instance, check) = converted.map_err(|it| node.locate(it))?;
        self.add_check(path, node.line, &check)?;
        self.single_checks.push((origin(path, node.line), instance, check));
        Ok(())
    }

    /// Validates a check, alone and among the others.
    fn add_check(&mut self, path: &Path, line: usize, check: &CheckDefinition) -> Result<(), Mistake> {
        let mistake = |cause| Mistake { line, cause };
        validate(check).map_err(mistake)?;
        if check.deregister_after.is_some() {
            let notice =
                "ignored deregister_critical_service_after, because only an edit removes this instance";
            self.parsed.notices.push(format!("{}: {notice}", origin(path, line)));
        }
        if let Some(other) = self.check_origins.insert(check.id.clone(), origin(path, line)) {
            Err(mistake(format!(
                "{other} also defines the check {:?}; give one of them another id",
                check.id
            )))
        } else if self.check_origins.len() > CHECKS_PER_MEMBER_MAX {
            Err(mistake(format!("a peer can have at most {CHECKS_PER_MEMBER_MAX} checks")))
        } else {
            Ok(())
        }
    }

    fn finish(self) -> Result<Parsed, String> {
        let Reader { mut parsed, single_checks, .. } = self;
        for (origin, instance, check) in single_checks {
            if !instance.is_node() && !parsed.declarations.contains_key(&instance) {
                return Err(format!("{origin}: no file defines the {instance} that service_id names"));
            }
            let node = || Declaration { origin, ..Declaration::default() };
            parsed.declarations.entry(instance).or_insert_with(node).definition.checks.push(check);
        }
        Ok(parsed)
    }
}

/// Returns the fields of the check in `node`, as a request would have them.
///
/// In a request, a duration without a unit means nanoseconds. The author of a file rarely means that, so Consul refuses it.
fn check_object(node: &Node) -> Result<Map<String, Value>, Mistake> {
    const DURATIONS: [&str; 4] = ["interval", "timeout", "ttl", "deregistercriticalserviceafter"];
    let object = to_object(node.entries()?)?;
    let is_bare = |value: &Value| value.as_f64().is_some_and(|number| number != 0.0);
    match object.iter().find(|(key, value)| DURATIONS.contains(&normalize(key).as_str()) && is_bare(value)) {
        Some((key, value)) => {
            Err(node.locate(Invalid::field(key, format!("{value} has no unit; write one, as in \"30s\""))))
        }
        None => Ok(object),
    }
}
