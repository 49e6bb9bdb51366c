//! One line of a CSV or text list.
//!
//! The `csv` crate reads each line separately, so that a comment can follow a row. A line break inside a quoted cell does
//! not end the line.

use super::is_blank;

/// The separators that need no `sep=` line.
pub(super) const SEPARATORS: [u8; 3] = *b",;\t";

/// The characters of a line ending.
pub(super) const BREAKS: [char; 2] = ['\r', '\n'];

#[derive(Clone, Copy)]
pub(super) struct Line<'a> {
    /// The number of the line's start in the file, from 1.
    pub(super) number: usize,
    /// The text before the comment, without trailing white space.
    pub(super) content: &'a str,
    /// The rest of the line, including the line ending.
    pub(super) rest: &'a str,
}

/// Splits `text` at each LF, CRLF and CR outside a quoted cell. The lines' `content` and `rest` add up to `text`.
pub(super) fn split(mut text: &str) -> Vec<Line<'_>> {
    let (mut lines, mut number) = (Vec::new(), 1);
    while !text.is_empty() {
        let end = content_end(text);
        let ending = |at: usize| at + if text[at..].starts_with("\r\n") { 2 } else { 1 };
        let (line, later) = text.split_at(text[end..].find(BREAKS).map_or(text.len(), |at| ending(end + at)));
        let content = line[..end].trim_end_matches(is_blank);
        lines.push(Line { number, content, rest: &line[content.len()..] });
        number += line.matches(BREAKS).count() - line.matches("\r\n").count();
        text = later;
    }
    lines
}

/// Returns the position of the comment or the line break that ends the content of the first line in `text`.
fn content_end(text: &str) -> usize {
    let find = |from: usize, wanted: &[char]| text[from..].find(wanted).map_or(text.len(), |at| from + at);
    // A spreadsheet puts a comment line into quotes if it contains the separator.
    if text[..find(0, &BREAKS)].trim_start_matches(is_blank).starts_with("\"#") {
        return 0;
    }
    let mut from = 0;
    loop {
        let at = find(from, &['"', '#', '\r', '\n']);
        if !text[at..].starts_with('"') {
            return at;
        }
        let closing = find(at + 1, &['"']);
        // The quote in `19" rack` opens no cell.
        let is_stray = text[..at].ends_with(char::is_alphanumeric) && text[at..closing].contains(BREAKS);
        if closing == text.len() || is_stray {
            return find(at, &BREAKS);
        }
        from = closing + 1;
    }
}

/// Returns the characters of `text` that are outside double quotes, with their positions.
fn unquoted(text: &str) -> impl Iterator<Item = (usize, char)> {
    let mut is_quoted = false;
    text.char_indices().filter(move |&(_, c)| {
        is_quoted ^= c == '"';
        !is_quoted
    })
}

/// Removes white space and quotes around a value.
pub(super) fn bare(value: &str) -> &str {
    value.trim_matches(|c| is_blank(c) || matches!(c, '"' | '\'' | '‘' | '’' | '“' | '”'))
}

impl<'a> Line<'a> {
    /// Returns the content without leading white space, as errors show it.
    pub(super) fn text(&self) -> &'a str {
        self.content.trim_start_matches(is_blank)
    }

    /// Returns the values between white space, commas and semicolons.
    pub(super) fn words(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.content.split(|c| is_blank(c) || c == ',' || c == ';').map(bare).filter(|word| !word.is_empty())
    }

    /// Returns the separator that this line announces as `sep=X`.
    pub(super) fn announced_separator(&self) -> Option<u8> {
        let text = self.text().trim_matches('"').to_ascii_lowercase();
        match text.strip_prefix("sep=")?.as_bytes() {
            // The tab was trimmed as white space.
            [] => Some(b'\t'),
            [separator, padding @ ..] if padding.iter().all(|byte| SEPARATORS.contains(byte)) => {
                Some(*separator)
            }
            _ => None,
        }
    }

    /// Returns the first comma or semicolon outside quotes, or else a tab. Tabs may also pad the other separators.
    pub(super) fn separator(&self) -> Option<u8> {
        let first = |wanted: &[u8]| {
            unquoted(self.text()).find_map(|(_, c)| u8::try_from(c).ok().filter(|byte| wanted.contains(byte)))
        };
        first(b",;").or_else(|| first(b"\t"))
    }

    pub(super) fn check_quotes(&self) -> Result<(), String> {
        match self.content.matches('"').count() % 2 {
            0 => Ok(()),
            _ => Err(format!("{:?} has an unclosed quote; close or remove it", self.text())),
        }
    }

    /// Returns the cells without white space and quotes around them.
    pub(super) fn cells(&self, separator: u8) -> Vec<String> {
        self.padded_cells(separator).iter().map(|cell| bare(cell).to_owned()).collect()
    }

    fn padded_cells(&self, separator: u8) -> Vec<String> {
        let mut reader = csv::ReaderBuilder::new()
            .has_headers(false)
            .delimiter(separator)
            // UTF-8 never has this byte, so no line break ends the record.
            .terminator(csv::Terminator::Any(0xff))
            .from_reader(self.content.as_bytes());
        // One line of UTF-8 in memory has at most one record, and reading it cannot fail.
        let record = reader.records().next().and_then(Result::ok).unwrap_or_default();
        record.iter().map(str::to_owned).collect()
    }

    /// Returns the whole line with `value` in the cell `column`. Adds cells if the line has too few.
    pub(super) fn with_cell(&self, separator: u8, column: usize, value: &str) -> String {
        let mut cells = self.padded_cells(separator);
        cells.resize(cells.len().max(column + 1), String::new());
        cells[column] = value.to_owned();
        let mut row = Vec::new();
        let mut writer =
            csv::WriterBuilder::new().delimiter(separator).comment(Some(b'#')).from_writer(&mut row);
        // Writing one record to memory cannot fail.
        let _ = writer.write_record(&cells);
        drop(writer);
        format!("{}{}", String::from_utf8_lossy(&row).trim_end_matches('\n'), self.rest)
    }
}
