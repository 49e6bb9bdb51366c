//! The fuzz entry point for registrations.

use coterie_common::{Health, Instant};

use super::check::Check;
use super::definition::{CheckDefinition, Definition};
use super::file;

/// Parses `input` as the body of a registration and as a file of registrations.
pub fn registration(input: &[u8]) {
    if let Ok(definition) = serde_json::from_slice(input) {
        validate_definition("web", definition);
    }
    for saved in file::parse(&String::from_utf8_lossy(input)).unwrap_or_default() {
        validate_definition(saved.id.as_str(), saved.registration);
    }
}

pub(crate) fn validate_definition(id: &str, definition: Definition) {
    let _ = definition.to_instance(id, Health::Degraded).check_for_catalog();
    definition.checks.into_iter().for_each(validate_check);
}

/// A valid check must survive the file, or the peer could not restart.
pub(crate) fn validate_check(definition: CheckDefinition) {
    let Ok(check) = Check::new(definition, 0, Instant::START) else { return };
    assert!(check.ttl_deadline().min(check.deregistration_deadline()) > Instant::START);
    let saved = serde_json::to_vec(&*check.definition).unwrap_or_default();
    assert_eq!(serde_json::from_slice::<CheckDefinition>(&saved).ok().as_ref(), Some(&*check.definition));
}
