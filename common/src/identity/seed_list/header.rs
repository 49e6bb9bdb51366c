//! The header row of a CSV list, which says where the host, the port and the key are.

use super::line::{Line, SEPARATORS};
use super::{Problem, split_host_port};

/// The names of the columns, in lower case and without spaces or punctuation.
const HOST: &[&str] = &[
    "host",
    "hostname",
    "ip",
    "ipaddress",
    "address",
    "addr",
    "endpoint",
    "seedhost",
    "seedip",
    "seedaddress",
];
const PORT: &[&str] = &["port", "portnumber", "seedport", "tcpport"];
const KEY: &[&str] = &["key", "publickey", "pubkey", "seedkey"];

/// Names that mean the host only if no column has a name of `HOST`. Beside such a column they usually hold a label.
const HOST_OR_LABEL: &[&str] = &["seed", "seeds", "server", "node", "name"];

pub(super) struct Header {
    /// The number of the header's line.
    pub(super) line: usize,
    pub(super) separator: u8,
    /// The header's cells.
    pub(super) names: Vec<String>,
    pub(super) host: usize,
    /// `None` if the host column holds `host:port`.
    pub(super) port: Option<usize>,
    pub(super) key: Option<usize>,
}

impl Header {
    /// Returns the first header among `lines`, none of which is empty.
    pub(super) fn find(lines: &[Line<'_>], announced: Option<u8>) -> Result<Option<Header>, Problem> {
        for (index, line) in lines.iter().enumerate() {
            for separator in announced.map_or(SEPARATORS.to_vec(), |separator| vec![separator]) {
                let header = Header::parse(line, lines.get(index + 1), separator);
                if let Some(header) = header.map_err(|problem| (Some(line.number), problem))? {
                    return Ok(Some(header));
                }
            }
        }
        Ok(None)
    }

    /// Returns `None` unless `line` names a host column, and either names a port column or `next` has `host:port` there.
    fn parse(line: &Line<'_>, next: Option<&Line<'_>>, separator: u8) -> Result<Option<Header>, String> {
        if !line.content.as_bytes().contains(&separator) {
            return Ok(None);
        }
        let names = line.cells(separator);
        // `host,5011` is the row of a seed whose name is "host".
        if names
            .iter()
            .any(|name| name.contains(':') || name.starts_with(|c: char| c == '+' || c.is_ascii_digit()))
        {
            return Ok(None);
        }
        let columns = |known: &[&str]| -> Vec<usize> {
            (0..names.len()).filter(|&column| is_among(&names[column], known)).collect()
        };
        let hosts =
            Some(columns(HOST)).filter(|hosts| !hosts.is_empty()).unwrap_or_else(|| columns(HOST_OR_LABEL));
        let ports = columns(PORT);
        let Some(&host) = hosts.first() else { return Ok(None) };
        let has_address =
            |row: &Line<'_>| row.cells(separator).get(host).is_some_and(|cell| split_host_port(cell).is_ok());
        if ports.is_empty() && !next.is_some_and(has_address) {
            return Ok(None);
        }
        let only = |columns: &[usize], meaning: &str| match *columns {
            [first, second, ..] => Err(format!(
                "the columns {:?} and {:?} could both hold the {meaning}; rename or remove one",
                names[first], names[second]
            )),
            _ => Ok(columns.first().copied()),
        };
        only(&hosts, "host")?;
        let (port, key) = (only(&ports, "port")?, only(&columns(KEY), "key")?);
        Ok(Some(Header { line: line.number, separator, names, host, port, key }))
    }

    /// Returns the column of the keys, or the place for a new one.
    pub(super) fn key_column(&self) -> usize {
        self.key.unwrap_or(self.names.len())
    }
}

/// Whether `word` could head a column of hosts.
pub(super) fn is_host_heading(word: &str) -> bool {
    is_among(word, HOST) || is_among(word, HOST_OR_LABEL)
}

fn is_among(name: &str, known: &[&str]) -> bool {
    known.contains(&name.replace(|c: char| !c.is_alphanumeric(), "").to_lowercase().as_str())
}
