//! The target of a network check: a host and a port, or a URL.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coterie_common::identity::seed_list::{parse_host, parse_port, split_host_port};
use hyper::http::uri::PathAndQuery;
use percent_encoding::percent_decode_str;
use url::Position;

/// The ports of URLs that name none.
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Stands for the host while `url` resolves a path. `Authority` parses the host, because it may be empty.
const PLACEHOLDER: &str = "base.invalid";

/// The host and the port to which a check connects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Authority {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Authority {
    /// Parses `HOST:PORT`. Servers print their listening address with an empty or a wildcard host, which means this host.
    pub(super) fn parse(text: &str, default_port: Option<u16>) -> Result<Self, String> {
        if text.contains('@') {
            return Err("only the URL of an HTTP check can have a user name".to_owned());
        }
        let (host, port) = if text.contains(':') && !text.ends_with(']') {
            let (host, port) = split_host_port(text)?;
            (host, parse_port(port)?)
        } else if text.is_empty() {
            return Err("the host is missing".to_owned());
        } else {
            (text, default_port.ok_or("the port is missing; write HOST:PORT")?)
        };
        let host = match host {
            "" => "localhost".to_owned(),
            "0.0.0.0" => "127.0.0.1".to_owned(),
            "::" | "[::]" => "::1".to_owned(),
            host => parse_host(host)?,
        };
        Ok(Authority { host, port })
    }
}

impl fmt::Display for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Authority { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// An `http` or `https` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) is_https: bool,
    pub(super) authority: Authority,
    /// The path and the query, encoded.
    pub(super) path: String,
    /// The `Authorization` header for the URL's user name and password.
    pub(super) authorization: Option<String>,
}

impl Url {
    /// Creates a URL. `path` is empty, or begins with `/` or `?`. It is changed only if a request cannot carry it.
    fn new(is_https: bool, authority: Authority, path: &str) -> Result<Self, String> {
        if let Some(control) = path.chars().find(|character| character.is_control()) {
            return Err(format!("the path contains {control:?}; percent-encode it"));
        }
        let mut path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        if !path.is_ascii() || PathAndQuery::try_from(path.as_str()).is_err() {
            let encoded = url::Url::parse(&format!("http://{PLACEHOLDER}{path}"));
            encoded.map_err(|error| error.to_string())?[Position::BeforePath..].clone_into(&mut path);
        }
        PathAndQuery::try_from(path.as_str()).map_err(|error| format!("the path is invalid: {error}"))?;
        Ok(Url { is_https, authority, path, authorization: None })
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (scheme, rest) = without_fragment(text).split_once("://").unwrap_or_default();
        let is_https = scheme.eq_ignore_ascii_case("https");
        if !is_https && !scheme.eq_ignore_ascii_case("http") {
            return Err("the URL must begin with http:// or https://".to_owned());
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (login, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
        let authorization = (!login.is_empty()).then(|| {
            let separator = if login.contains(':') { "" } else { ":" };
            let decoded = Vec::from_iter(percent_decode_str(login).chain(separator.bytes()));
            format!("Basic {}", STANDARD.encode(decoded))
        });
        let authority = Authority::parse(authority, Some(default_port(is_https)))?;
        Ok(Url { authorization, ..Url::new(is_https, authority, path)? })
    }

    /// Returns the value of the `Host` header.
    pub(super) fn host_header(&self) -> String {
        let authority = self.authority.to_string();
        let default = format!(":{}", default_port(self.is_https));
        authority.trim_suffix(&default).to_owned()
    }

    /// Resolves the `Location` header of a redirect from this URL. Only a relative one keeps the password.
    pub(super) fn join(&self, location: &str) -> Result<Self, String> {
        if let Ok(absolute) = Url::parse(location) {
            return Ok(absolute);
        }
        let base = format!("{}://{PLACEHOLDER}{}", scheme(self.is_https), self.path);
        let joined = url::Url::parse(&base).and_then(|base| base.join(location));
        let joined = joined.map_err(|error| error.to_string())?;
        if joined.host_str() != Some(PLACEHOLDER) {
            return Url::parse(joined.as_str());
        }
        let path = &joined[Position::BeforePath..Position::AfterQuery];
        let authorization = self.authorization.clone();
        Ok(Url { authorization, ..Url::new(self.is_https, self.authority.clone(), path)? })
    }
}

pub(super) fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

fn default_port(is_https: bool) -> u16 {
    if is_https { HTTPS_PORT } else { HTTP_PORT }
}

fn without_fragment(text: &str) -> &str {
    text.split('#').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(url: &Url) -> String {
        format!("{} {} {}", url.is_https, url.host_header(), url.path)
    }

    #[test]
    fn urls_parse_as_programs_print_them() {
        for (text, expected) in [
            ("HTTP://Web", "false web /"),
            ("https://[::1]:443?a#b", "true [::1] /?a"),
            ("http://0.0.0.0:81/up", "false 127.0.0.1:81 /up"),
            ("http://:81/up", "false localhost:81 /up"),
            ("http://web/a/../{b}?c='", "false web /a/../{b}?c='"),
            ("http://a:b@web/a b/é?c d", "false web /a%20b/%C3%A9?c%20d"),
        ] {
            assert_eq!(show(&Url::parse(text).unwrap()), expected);
        }
        for (text, error) in [
            ("web/up", "must begin with"),
            ("http:///up", "host is missing"),
            ("http://web/a\r\nb", "percent-encode"),
        ] {
            assert!(Url::parse(text).unwrap_err().contains(error), "{text}");
        }
    }

    #[test]
    fn login_becomes_a_header_that_only_a_relative_redirect_keeps() {
        let url = Url::parse("http://u:p%40ss@web/").unwrap();
        assert_eq!(url.authorization.as_deref(), Some("Basic dTpwQHNz"));
        assert_eq!(url.join("/up").unwrap().authorization, url.authorization);
        assert_eq!(url.join("//web:81/up").unwrap().authorization, None);
        assert_eq!(Url::parse("http://u@web").unwrap().authorization.as_deref(), Some("Basic dTo="));
    }

    #[test]
    fn location_is_resolved_against_the_url() {
        let base = Url::parse("http://web:81/a/b?c=/d").unwrap();
        for (location, expected) in [
            ("https://web/up", "true web /up"),
            ("//web:82/up", "false web:82 /up"),
            ("/up?at=http://web/../", "false web:81 /up?at=http://web/../"),
            ("b/", "false web:81 /a/b/"),
            ("../../up/.", "false web:81 /up/"),
            ("?e", "false web:81 /a/b?e"),
            ("/a b#c", "false web:81 /a%20b"),
        ] {
            assert_eq!(show(&base.join(location).unwrap()), expected);
        }
    }
}
