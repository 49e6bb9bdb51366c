//! Checks that the code has no unfinished parts and no skipped tests.

use super::sources::{CRATES, read, relative_path, sources_of};

#[test]
fn no_placeholder_or_ignored_test_remains() {
    for path in sources_of(&CRATES) {
        let text = read(&path);
        // Each marker is split so that this file does not contain it.
        for marker in [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("#[ig", "nore")] {
            assert!(!text.contains(marker), "{} contains {marker:?}", relative_path(&path));
        }
    }
}
