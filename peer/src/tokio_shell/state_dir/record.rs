//! The text in a state directory's lock file. It is valid only under the kernel that has written it.
//!
//! ```text
//! coterie peer lock 1
//! lock BOOT_ID DEVICE:INODE          the lock that the peer has held
//! command marked:DEVICE:INODE 0      the file that gets the mark of its command's end; a reader ignores the number
//! exit MILLISECONDS STATEMENT        a run that ends with the peer, and for how long its programs may work after that
//! end
//! ```
//!
//! That time is the longest lease for a bequest, and otherwise 0. A reader skips any other statement that needs a wait.

use std::fmt;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::wire::message::ExitStatement;

/// The start of every version of the file.
pub(super) const HEADER: &str = "coterie peer lock ";

/// The number of statements in a record. With it, the text fits in one page, which a kill cannot leave half written.
pub(super) const EXITS_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) lock: String,
    pub(super) command: Option<String>,
    /// The oldest is first.
    pub(super) exits: Vec<ExitStatement>,
}

impl Record {
    /// Parses a whole record. An earlier, longer one may follow its end.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix(HEADER)?.strip_prefix("1\n")?.lines();
        let mut record =
            Record { lock: lines.next()?.strip_prefix("lock ")?.to_owned(), ..Record::default() };
        loop {
            let line = lines.next()?;
            if line == "end" {
                return Some(record);
            }
            let (kind, rest) = line.split_once(' ')?;
            let (first, rest) = rest.split_once(' ')?;
            match kind {
                "command" => record.command = Some(first.to_owned()),
                "exit" if record.exits.len() < EXITS_MAX => {
                    let (wait, statement): (u64, ExitStatement) = (first.parse().ok()?, rest.parse().ok()?);
                    record.exits.extend((wait == 0 || statement.is_bequest()).then_some(statement));
                }
                _ => return None,
            }
        }
    }

    /// Adds the statement of the current run. Its admission has removed any earlier member at its address.
    pub(super) fn push(&mut self, statement: ExitStatement) {
        self.exits.retain(|it| it.member.address != statement.member.address);
        self.exits.drain(..self.exits.len().saturating_sub(EXITS_MAX - 1));
        self.exits.push(statement);
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER}1\nlock {}", self.lock)?;
        if let Some(file) = &self.command {
            writeln!(f, "command {file} 0")?;
        }
        for statement in &self.exits {
            let wait = if statement.is_bequest() { LEASE_RANGE.end().as_millis() } else { 0 };
            writeln!(f, "exit {wait} {statement}")?;
        }
        writeln!(f, "end")
    }
}

/// Panics if `text` is a record that changes when it is written again.
pub(in crate::tokio_shell) fn check_round_trip(text: &str) {
    if let Some(record) = Record::parse(text).filter(|_| !text.contains('\r')) {
        assert_eq!(Record::parse(&record.to_string()), Some(record));
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::message::ClusterId;
    use coterie_common::{Address, Incarnation, MemberId, SecretKey};

    use super::*;

    fn statement(port: u16) -> ExitStatement {
        let member =
            MemberId { address: Address::new([0xffff; 8].into(), port), incarnation: Incarnation(u64::MAX) };
        ExitStatement::bequest(ClusterId([1; 16]), member, &SecretKey::from_bytes([2; 32]))
    }

    #[test]
    fn largest_record_fits_in_a_page_and_no_part_of_it_parses() {
        let file = format!("{0}:{0}", u64::MAX);
        let lock = format!("{} {file}", "0".repeat(36));
        let mut record = Record { lock, command: Some(format!("marked:{file}")), exits: Vec::new() };
        (60_000..60_020).for_each(|port| record.push(statement(port)));
        assert_eq!((record.exits.len(), &record.exits[EXITS_MAX - 1]), (EXITS_MAX, &statement(60_019)));
        let text = record.to_string();
        assert!(text.len() <= 4_096, "{} bytes", text.len());
        assert_eq!(Record::parse(&format!("{text}the rest of an earlier record")), Some(record));
        assert!((0..text.len() - 1).all(|length| Record::parse(&text[..length]).is_none()));
    }

    #[test]
    fn released_record_reads_back() {
        let record = Record::parse(include_str!("format-1.txt")).unwrap();
        let [statement] = &record.exits[..] else { panic!("{record:?}") };
        assert!(statement.is_authentic(true) && statement.member.address.port() == 16_002, "{statement}");
    }

    #[test]
    fn statement_replaces_the_one_for_its_address() {
        let mut record = Record::default();
        [1, 2, 1].into_iter().for_each(|port| record.push(statement(port)));
        assert_eq!(record.exits, [statement(2), statement(1)]);
    }

    #[test]
    fn released_statement_proves_nothing_while_clients_may_work() {
        let text = include_str!("format-1.txt").replace("exit 0 ", "exit 5000 ");
        assert_eq!(Record::parse(&text).unwrap().exits, []);
    }
}
