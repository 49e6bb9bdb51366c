//! The target of a network check: a host and a port, or a URL.

use std::fmt;

use coterie_common::seed_list::{parse_host, parse_port, split_host_port};

use super::definition::{HTTP_PORT, HTTPS_PORT, parse_path};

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
            return Err("a user name is not supported; send an Authorization header instead".to_owned());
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
    /// The path and the query.
    pub(super) path: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (scheme, rest) = without_fragment(text).split_once("://").unwrap_or_default();
        let is_https = scheme.eq_ignore_ascii_case("https");
        if !is_https && !scheme.eq_ignore_ascii_case("http") {
            return Err("the URL must begin with http:// or https://".to_owned());
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let authority = Authority::parse(authority, Some(default_port(is_https)))?;
        Ok(Url { is_https, authority, path: parse_path(path)? })
    }

    /// Returns the value of the `Host` header.
    pub(super) fn host_header(&self) -> String {
        let authority = self.authority.to_string();
        let default = format!(":{}", default_port(self.is_https));
        authority.strip_suffix(&default).unwrap_or(&authority).to_owned()
    }

    /// Resolves the `Location` header of a redirect from this URL.
    pub(super) fn join(&self, location: &str) -> Result<Self, String> {
        let location = without_fragment(location);
        if location.split(['/', '?']).next().is_some_and(|first| first.contains(':')) {
            return Url::parse(location);
        }
        if location.starts_with("//") {
            return Url::parse(&format!("{}:{location}", if self.is_https { "https" } else { "http" }));
        }
        let path = self.path.split('?').next().unwrap_or_default();
        let base = match location.chars().next() {
            Some('/') => "",
            Some('?') | None => path,
            Some(_) => path.trim_end_matches(|character| character != '/'),
        };
        Ok(Url { path: parse_path(&without_dot_segments(&format!("{base}{location}")))?, ..self.clone() })
    }
}

fn default_port(is_https: bool) -> u16 {
    if is_https { HTTPS_PORT } else { HTTP_PORT }
}

fn without_fragment(text: &str) -> &str {
    text.split('#').next().unwrap_or_default()
}

/// Resolves `.` and `..` in an absolute path, which may have a query.
fn without_dot_segments(target: &str) -> String {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(kept.pop()),
            segment => kept.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        kept.push("");
    }
    format!("/{}{query}", kept.join("/"))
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
        ] {
            assert_eq!(show(&Url::parse(text).unwrap()), expected);
        }
        for (text, error) in [
            ("web/up", "must begin with"),
            ("http:///up", "host is missing"),
            ("http://a:b@web", "a user name"),
            ("http://web/a b", "percent-encode"),
        ] {
            assert!(Url::parse(text).unwrap_err().contains(error), "{text}");
        }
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
        ] {
            assert_eq!(show(&base.join(location).unwrap()), expected);
        }
    }
}
