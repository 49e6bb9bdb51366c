//! The tags and services of the fleet's members.

use coterie_common::{Tags, tag_bytes};

/// The size of each member's tags.
pub(super) const TAG_BYTES: usize = 200;

/// The service that every member has.
pub(super) const SHARED_SERVICE: &str = "metrics";

/// The port of each application. Nothing listens there.
pub(super) const PORT: u16 = 8080;

/// The number of the member whose withdrawals are timed. Its application has no other instance, so one DNS answer
/// shows whether it is available.
pub(super) const CANARY: u32 = 0;

/// The number of applications among which the other members are divided.
const APPLICATIONS: u32 = 50;

/// Returns the name of the service whose health member `number` changes.
pub(super) fn application(number: u32) -> String {
    if number == CANARY { "canary".to_owned() } else { format!("app-{}", number % APPLICATIONS) }
}

/// Returns two tags of [`TAG_BYTES`] together.
pub(super) fn tags(number: u32) -> Tags {
    let mut tags =
        Tags::from([("role".to_owned(), application(number)), ("build".to_owned(), String::new())]);
    let width = TAG_BYTES - tag_bytes(&tags);
    tags.insert("build".to_owned(), format!("{number:0width$}"));
    tags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_have_the_stated_size() {
        assert_eq!([CANARY, 1, 24_999].map(|number| tag_bytes(&tags(number))), [200; 3]);
    }
}
