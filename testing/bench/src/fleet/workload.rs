//! The tags and services of the fleet's members.

use coterie_common::wire::codec::digest;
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

/// Returns tags of [`TAG_BYTES`] together, as an orchestrator would set them. Three values are the member's own, and the
/// others are those of its application or its place.
pub(super) fn tags(number: u32) -> Tags {
    let hex = |subject: &str, digits: usize| -> String {
        let bytes = digest(subject.as_bytes()).into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
        bytes.take(digits).map(|digit| format!("{digit:x}")).collect()
    };
    let (role, own) = (application(number), hex(&number.to_string(), 22));
    let [_, _, high, low] = number.to_be_bytes();
    let tags = [
        ("zone", format!("eu-central-1{}", ["a", "b", "c"][number as usize % 3])),
        ("rack", format!("r{}", number % 41)),
        ("host", format!("ip-10-0-{high}-{low}.internal")),
        ("instance", format!("i-{}", &own[..17])),
        ("pod", format!("{role}-{}-{}", hex(&role, 10), &own[17..])),
        ("version", format!("2.{}.{}", number % APPLICATIONS, number % 2)),
        ("build", String::new()),
        ("role", role.clone()),
    ];
    let mut tags = Tags::from(tags.map(|(key, value)| (key.to_owned(), value)));
    tags.insert("build".to_owned(), hex(&format!("{role} build"), TAG_BYTES - tag_bytes(&tags)));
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
