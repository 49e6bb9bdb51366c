//! The fuzz entry points for Consul's API.

use super::agent::definitions::{parse_report, parse_service, parse_single_check};
use super::files::parse_files;
use super::filter::fields::INSTANCE;
use super::parameters::Parameters;
use super::reads::cache_age_max;
use super::routes::consul_token;
use crate::http::fuzz::request_of;
use crate::registrations::directory::DefinitionFile;
use crate::registrations::fuzz::{validate_check, validate_definition};

/// Parses `body` as a service, as a check and as a report.
pub fn consul_body(body: &[u8]) {
    if let Ok((id, definition)) = parse_service(body) {
        validate_definition(&id, definition);
    }
    if let Ok((_, check)) = parse_single_check(body) {
        validate_check(check);
    }
    let _ = parse_report(body);
}

/// Parses `text` as a file of definitions, in JSON and in HCL.
pub fn consul_file(text: &str) {
    for is_hcl in [false, true] {
        let _ = parse_files(&[DefinitionFile { path: "file".into(), is_hcl, text: text.to_owned() }], true);
    }
}

/// Parses the parameters and headers of a request. The first line of `head` is the target, and the rest are headers.
pub fn consul_request(head: &str) {
    let Some(request) = request_of(head) else { return };
    let _ = (consul_token(&request), cache_age_max(request.headers()));
    let Ok(mut parameters) = Parameters::of(request.uri()) else { return };
    let _ = parameters.take_common("dc1");
    let _ = (parameters.duration("wait"), parameters.flag("stale"), parameters.list("tag"));
    let Ok(filter) = parameters.filter(&INSTANCE) else { return };
    let entry = serde_json::json!({
        "Service": {"Port": 80, "Tags": ["a"], "Meta": {"a": "b"}},
        "Checks": [{"CheckID": "service:web", "Status": "a"}],
    });
    let _ = (filter.selects(&entry), filter.check_patterns(&std::iter::once("web")));
    assert_eq!(filter.check_patterns(&std::iter::empty()), Ok(()), "a service without instances is no error");
}
