//! The CSV and text formats of the seed list.
//!
//! A file has an optional `sep=` line, optional titles, an optional header and then the rows. Only a line that cannot
//! be a mistyped row counts as a title. Every line after the titles must be a seed, a comment or empty.

use std::net::IpAddr;

use super::header::{Header, is_host_heading};
use super::line::{self, BREAKS, Line, bare};
use super::{LocatedSeed, Problem, SeedEntry, is_blank, parse_address, parse_cells, split_host_port};
use crate::PublicKey;

/// Ends the error for a line that may be a title or a header.
pub(super) const FIRST_LINE_HINT: &str =
    "if this is a title, put # before it; a header must name the columns host and port";

/// The labels of a spreadsheet's row of sums, in lower case.
const SUM_LABELS: [&str; 3] = ["total", "totals", "sum"];

/// A parsed CSV or text list.
pub(super) struct Table<'a> {
    lines: Vec<Line<'a>>,
    header: Option<Header>,
    /// The numbers of the lines that hold the header. Concatenated files repeat it.
    header_lines: Vec<usize>,
    rows: Vec<Row>,
}

struct Row {
    line: usize,
    seed: SeedEntry,
    /// The separator and the column of the seed's key. `None` in the text format, which has no keys.
    key_cell: Option<(u8, usize)>,
}

impl<'a> Table<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, Problem> {
        let lines = line::split(text);
        let mut filled: Vec<Line<'_>> =
            lines.iter().copied().filter(|line| line.words().next().is_some()).collect();
        let announced = filled.first().and_then(Line::announced_separator);
        if let Some(separator) = announced {
            filled.remove(0);
            filled.retain(|line| line.cells(separator).iter().any(|cell| !cell.is_empty()));
        }
        let header = Header::find(&filled, announced)?;
        let mut table = Table { lines, header, header_lines: Vec::new(), rows: Vec::new() };
        for line in &filled {
            let known = table.rows.len();
            let read = table.read(line, announced).and_then(|()| table.check_rows(line, known, announced));
            read.map_err(|problem| (Some(line.number), problem))?;
        }
        Ok(table)
    }

    fn read(&mut self, line: &Line<'_>, announced: Option<u8>) -> Result<(), String> {
        let text = line.text();
        match &self.header {
            Some(header) if line.number < header.line => {
                let starts_with_ip = line.words().next().is_some_and(is_ip);
                if starts_with_ip || plain_rows(line, announced).is_ok() {
                    return Err(format!(
                        "{text:?} looks like a seed, but the header is on line {}; move it below the header, or \
                         put # before it",
                        header.line
                    ));
                }
            }
            Some(header) if line.cells(header.separator) == header.names => {
                self.header_lines.push(line.number);
            }
            Some(header) => self.rows.push(named_row(line, header)?),
            None => match (plain_rows(line, announced), self.rows.first()) {
                (_, Some(first))
                    if line.check_quotes().is_ok()
                        && first.key_cell.is_some() != separator_of(line, announced).is_some() =>
                {
                    return Err(format!(
                        "{text:?} mixes `ip,port` and `ip:port` in one file; use one format"
                    ));
                }
                (Ok(rows), _) => self.rows.extend(rows),
                (Err(_), None) if is_title(line) => {}
                (Err(problem), None) if !line.words().any(|word| is_ip(word) || starts_with_digit(word)) => {
                    return Err(format!("{problem}; {FIRST_LINE_HINT}"));
                }
                (Err(problem), _) => return Err(problem),
            },
        }
        Ok(())
    }

    /// Fails if `line`, which has added the rows after the first `known` ones, could mean other seeds.
    fn check_rows(&self, line: &Line<'_>, known: usize, announced: Option<u8>) -> Result<(), String> {
        let rows = &self.rows[known..];
        // A spreadsheet's row of sums is also a valid seed, for which a bootstrap would wait for ever.
        if let [Row { seed: SeedEntry { host, key: None, .. }, key_cell: Some((separator, _)), .. }] = rows
            && SUM_LABELS.contains(&host.as_str())
            && line.cells(*separator).iter().any(|cell| cell.eq_ignore_ascii_case(host))
        {
            return Err(format!(
                "{:?} looks like a row of sums; remove it, or write the host as `{host}.` if it is a seed",
                line.text()
            ));
        }
        // Two stray quotes would turn the rows between them into a note.
        for part in line.content.split(BREAKS).skip(1) {
            let content = part.replace('"', "");
            let inner = Line { content: &content, rest: "", ..*line };
            let hidden = match &self.header {
                Some(header) => named_row(&inner, header).map(|row| vec![row]),
                None => plain_rows(&inner, announced),
            };
            if hidden.iter().flatten().any(|hidden| rows.iter().all(|row| row.seed != hidden.seed)) {
                return Err(format!(
                    "{part:?} looks like a seed, but is inside the quotes that open on this line; close them, or \
                     reword the note"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn seeds(&self) -> Vec<LocatedSeed> {
        self.rows.iter().map(|row| (Some(row.line), row.seed.clone())).collect()
    }

    pub(super) fn can_hold_keys(&self) -> bool {
        self.rows.iter().all(|row| row.key_cell.is_some())
    }

    /// Returns the text with a new key in each row for which `new_key` returns one. Other rows stay as they are.
    pub(super) fn with_keys(&self, new_key: impl Fn(&SeedEntry) -> Option<PublicKey>) -> String {
        let mut lines: Vec<String> =
            self.lines.iter().map(|line| [line.content, line.rest].concat()).collect();
        let mut set = |number: usize, (separator, column): (u8, usize), value: &str| {
            let index = self.lines.partition_point(|line| line.number < number);
            lines[index] = self.lines[index].with_cell(separator, column, value);
        };
        for row in &self.rows {
            if let Some((cell, key)) = row.key_cell.zip(new_key(&row.seed)) {
                set(row.line, cell, &key.to_string());
            }
        }
        if let Some(header) = self.header.as_ref().filter(|header| header.key.is_none()) {
            for &number in &self.header_lines {
                set(number, (header.separator, header.key_column()), "key");
            }
        }
        lines.concat()
    }
}

/// Returns the separator of a line in a file without a header, or `None` if the line has the text format.
fn separator_of(line: &Line<'_>, announced: Option<u8>) -> Option<u8> {
    let starts_with_address = line.words().next().is_some_and(|word| split_host_port(word).is_ok());
    let announced = announced.filter(|separator| line.content.as_bytes().contains(separator));
    announced.or_else(|| line.separator()).filter(|_| !starts_with_address)
}

/// Parses a line of a file without a header: `host,port[,key]`, or any number of `host:port`.
fn plain_rows(line: &Line<'_>, announced: Option<u8>) -> Result<Vec<Row>, String> {
    line.check_quotes()?;
    let Some(separator) = separator_of(line, announced) else {
        let row = |word| Ok(Row { line: line.number, seed: parse_address(word)?, key_cell: None });
        return line.words().map(row).collect();
    };
    let cells = line.cells(separator);
    // A table need not begin in a spreadsheet's first column.
    let start = cells.iter().position(|cell| !cell.is_empty()).unwrap_or_default();
    let seed = match &cells[start..] {
        [host, port] => parse_cells(host, port)?,
        [host, port, key, rest @ ..] if rest.iter().all(String::is_empty) => {
            with_key(parse_cells(host, port)?, key)?
        }
        _ => return Err(format!("{:?} is not `ip,port` or `ip,port,key`", line.text())),
    };
    Ok(vec![Row { line: line.number, seed, key_cell: Some((separator, start + 2)) }])
}

/// Parses a line below a header.
fn named_row(line: &Line<'_>, header: &Header) -> Result<Row, String> {
    let text = line.text();
    line.check_quotes()?;
    let cells = line.cells(header.separator);
    if cells.iter().skip(header.names.len()).any(|cell| !cell.is_empty()) {
        return Err(format!(
            "{text:?} has more columns than the header on line {}; name each column",
            header.line
        ));
    }
    let cell = |column: usize| cells.get(column).map_or("", String::as_str);
    let required = |column: usize| match cell(column) {
        "" => Err(format!("{text:?} has no value in the column {:?}", header.names[column])),
        value => Ok(value),
    };
    let seed = match header.port {
        Some(port) => parse_cells(required(header.host)?, required(port)?)?,
        None => parse_address(required(header.host)?)?,
    };
    let seed = with_key(seed, header.key.map_or("", cell))?;
    // Ignoring the keys would make the cluster insecure.
    let mut values =
        [line.content, line.rest].into_iter().flat_map(|part| part.split(|c: char| !c.is_alphanumeric()));
    if seed.key.is_none() && values.any(|value| value.parse::<PublicKey>().is_ok()) {
        return Err(format!(
            "the key of {seed} is not in a column named key; rename the column or move the key"
        ));
    }
    Ok(Row { line: line.number, seed, key_cell: Some((header.separator, header.key_column())) })
}

fn with_key(seed: SeedEntry, key: &str) -> Result<SeedEntry, String> {
    Ok(SeedEntry { key: if key.is_empty() { None } else { Some(key.parse()?) }, ..seed })
}

/// Whether a line above the rows of a file without a header is a title. One word could be a host that lacks its port,
/// and a word followed by a number could be a host and a port.
fn is_title(line: &Line<'_>) -> bool {
    let words: Vec<&str> = line.words().collect();
    let cells = line.cells(line.separator().unwrap_or(b','));
    let mut cells = cells.iter().filter(|cell| !cell.is_empty());
    let is_address = |word: &&str| is_ip(word) || word.trim_end_matches(':').contains(':');
    match words[..] {
        _ if words.iter().any(is_address) => false,
        [] => false,
        [word] => is_host_heading(word),
        [_, second, ..] => {
            cells.next().is_some_and(|first| first.contains(is_blank))
                && !starts_with_digit(second)
                && !cells.any(|cell| starts_with_digit(cell))
        }
    }
}

/// Whether `word` is an IP address, with or without a port.
fn is_ip(word: &str) -> bool {
    let host = split_host_port(word).map_or(word, |(host, _)| host);
    bare(host).trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

fn starts_with_digit(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_digit())
}
