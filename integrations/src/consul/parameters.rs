//! The query parameters of a request. A handler takes those that it implements, and the rest are ignored, as in Consul.

use std::time::Duration;

use axum::extract::{FromRequestParts, Query};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use coterie_common::net::options::parse_any_duration;
use serde::Serialize;

use super::error::ConsulError;
use super::filter::Filter;
use super::filter::fields::Field;
use super::state::ConsulState;

/// The parameters that no handler has taken yet.
#[derive(Debug)]
pub(super) struct Parameters {
    pairs: Vec<(String, String)>,
    is_pretty: bool,
}

impl FromRequestParts<ConsulState> for Parameters {
    type Rejection = ConsulError;

    async fn from_request_parts(request: &mut Parts, state: &ConsulState) -> Result<Self, ConsulError> {
        let mut parameters = Parameters::of(&request.uri)?;
        parameters.take_common(state.datacenter())?;
        // These headers are another way to send the parameters.
        for (header, name) in [("x-consul-namespace", "namespace"), ("x-consul-partition", "partition")] {
            for value in request.headers.get_all(header) {
                check_default(name, &String::from_utf8_lossy(value.as_bytes()))?;
            }
        }
        Ok(parameters)
    }
}

impl Parameters {
    pub(super) fn of(uri: &Uri) -> Result<Self, ConsulError> {
        let query = Query::try_from_uri(uri).map_err(|error| ConsulError::bad_request(error.body_text()));
        Ok(Parameters { pairs: query?.0, is_pretty: false })
    }

    /// Takes the parameters that every route accepts.
    pub(super) fn take_common(&mut self, datacenter: &str) -> Result<(), ConsulError> {
        self.is_pretty = self.flag("pretty")?.unwrap_or(false);
        if let Some(other) = self.text("dc")?.filter(|name| name != datacenter) {
            // Consul has this status for a datacenter that it does not know.
            let detail = format!(
                "unknown datacenter {other:?}; this cluster is {datacenter:?}, as --consul-datacenter sets it"
            );
            return Err(ConsulError::new(StatusCode::INTERNAL_SERVER_ERROR, detail).logged());
        }
        for (key, name) in [("ns", "namespace"), ("partition", "partition")] {
            check_default(name, &self.text(key)?.unwrap_or_default())?;
        }
        for key in ["peer", "sameness-group"] {
            if self.text(key)?.is_some() {
                return Err(ConsulError::bad_request(format!(
                    "cluster peering is not supported; omit the parameter `{key}`"
                ))
                .logged());
            }
        }
        Ok(())
    }

    /// Takes all values of a repeatable parameter.
    pub(super) fn list(&mut self, name: &str) -> Vec<String> {
        self.pairs.extract_if(.., |(key, _)| key == name).map(|(_, value)| value).collect()
    }

    /// Takes a parameter that may have only one value.
    fn single(&mut self, name: &str) -> Result<Option<String>, ConsulError> {
        let mut values = self.list(name);
        values.dedup();
        if values.len() > 1 {
            return Err(ConsulError::bad_request(format!(
                "the parameter `{name}` has several values; send one"
            )));
        }
        Ok(values.pop())
    }

    /// Takes a text. An empty one counts as missing.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, ConsulError> {
        Ok(self.single(name)?.filter(|value| !value.is_empty()))
    }

    /// Takes a flag. One without a value is true.
    pub(super) fn flag(&mut self, name: &str) -> Result<Option<bool>, ConsulError> {
        let Some(value) = self.single(name)? else { return Ok(None) };
        match value.to_ascii_lowercase().as_str() {
            "" | "1" | "t" | "true" => Ok(Some(true)),
            "0" | "f" | "false" => Ok(Some(false)),
            _ => Err(ConsulError::bad_request(format!("invalid {name}={value:?}; use true or false"))),
        }
    }

    /// Takes a duration.
    pub(super) fn duration(&mut self, name: &str) -> Result<Option<Duration>, ConsulError> {
        let parsed = self.text(name)?.map(|text| parse_duration(&text)).transpose();
        parsed.map_err(|reason| ConsulError::bad_request(format!("parameter `{name}`: {reason}")))
    }

    /// Takes `filter`, for results of the type `fields`.
    pub(super) fn filter(&mut self, fields: &Field) -> Result<Filter, ConsulError> {
        let parsed = Filter::parse(&self.text("filter")?.unwrap_or_default(), fields);
        parsed.map_err(|reason| ConsulError::bad_request(format!("parameter `filter`: {reason}")))
    }

    /// Describes the remaining parameters, without the token. Returns `None` with `near`, whose order depends on nodes
    /// outside the result.
    pub(super) fn describe(&self) -> Option<String> {
        let pairs = Vec::from_iter(self.pairs.iter().filter(|(key, _)| key != "token"));
        pairs.iter().all(|(key, _)| key != "near").then(|| format!("{} {pairs:?}", self.is_pretty))
    }

    /// Returns a response with `value` as its body.
    pub(super) fn json(&self, value: &impl Serialize) -> Response {
        self.render(value).into_response()
    }

    /// Encodes `value` as the client has requested.
    pub(super) fn render(&self, value: &impl Serialize) -> Rendered {
        let body = if self.is_pretty {
            serde_json::to_string_pretty(value).map(|text| text + "\n")
        } else {
            serde_json::to_string(value)
        };
        match body {
            // The conversion to a slice releases the spare capacity.
            Ok(body) => Rendered::Json(body.into_bytes().into_boxed_slice().into()),
            Err(error) => Rendered::Other(
                ConsulError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
            ),
        }
    }
}

/// The result of a read.
pub(super) enum Rendered {
    Json(Bytes),
    Other(Response),
}

impl IntoResponse for Rendered {
    fn into_response(self) -> Response {
        match self {
            Rendered::Json(body) => ([(CONTENT_TYPE, "application/json")], body).into_response(),
            Rendered::Other(response) => response,
        }
    }
}

/// Fails unless `value` names the only namespace or partition.
fn check_default(kind: &str, value: &str) -> Result<(), ConsulError> {
    match value {
        "" | "default" => Ok(()),
        _ => Err(ConsulError::bad_request(format!("{kind}s are not supported; omit the {kind} {value:?}"))
            .logged()),
    }
}

/// Parses a duration, such as the `1m30s` or `0.5s` that Go formats.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    parse_any_duration(text).map_err(|error| format!("invalid duration {text:?}: {error}"))
}
