//! Fuzzes the seed list parser. Any list that parses must survive a round trip unchanged.

use std::sync::LazyLock;

use coterie_common::identity::seed_list::{SeedList, SeedListError, set_keys};
use coterie_common::{PublicKey, SecretKey};

static KEY: LazyLock<PublicKey> = LazyLock::new(|| SecretKey::from_bytes([1; 32]).public());

pub(crate) fn target(input: &[u8]) {
    check(SeedList::parse_bytes("list", input));
    check_new_keys(input);
    let Ok(text) = std::str::from_utf8(input) else { return };
    check(SeedList::parse("list", text));
    check(SeedList::parse_inline("--seeds", text));
}

fn check(parsed: Result<SeedList, SeedListError>) {
    match parsed {
        Err(error) => assert!(!error.to_string().contains('\n'), "the error has more than one line: {error}"),
        Ok(list) => {
            assert!(!list.seeds.is_empty());
            let written: String = list.seeds.iter().map(|seed| format!("{seed}\n")).collect();
            let again = SeedList::parse("list", &written);
            assert_eq!(again.as_ref().map(names).ok(), Some(names(&list)), "{again:?}");
        }
    }
}

/// If `coterie keygen` rewrites a list, the result has the same seeds.
fn check_new_keys(input: &[u8]) {
    let Ok(list) = SeedList::parse_bytes("list", input) else { return };
    let keys = names(&list).into_iter().map(|name| (name, *KEY)).collect();
    if let Ok((_, rewritten)) = set_keys("list".as_ref(), input, &keys) {
        assert_eq!(names(&rewritten), names(&list));
    }
}

fn names(list: &SeedList) -> Vec<String> {
    list.seeds.iter().map(ToString::to_string).collect()
}
