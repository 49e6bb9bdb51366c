//! A program written against the `coterie` crate of e5bb60ff, with all features. It uses every documented public item
//! that f8074e71 lacked.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "most of this file only has to compile")]
#![allow(deprecated, reason = "a deprecated item still has to work")]

use std::fmt::Debug;
use std::time::Duration;

use coterie::{ChangeSource, Error, Join};

fn is_value<T: Copy + Debug + Default + Eq + Send + Sync + Unpin + 'static>(value: T) -> T {
    value
}

fn configure(join: Join, source: ChangeSource, tolerance: Duration) -> Join {
    join.accept_changes_from(is_value(source)).pause_tolerance(tolerance)
}

const SOURCES: [ChangeSource; 3] = [ChangeSource::Nowhere, ChangeSource::Host, ChangeSource::Anywhere];

#[test]
fn default_source_of_changes_is_the_host() {
    assert_eq!(ChangeSource::default(), ChangeSource::Host);
}

#[tokio::test]
async fn excessive_pause_tolerance_is_a_usage_error() {
    let join = coterie::join("127.0.0.1:0").seeds(["127.0.0.1:1"]).timeout(Duration::from_secs(1));
    let result = configure(join, ChangeSource::Nowhere, Duration::from_secs(61)).await;
    assert!(matches!(result, Err(Error::Usage(_))));
}
