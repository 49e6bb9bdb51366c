//! A program written against the `coterie` crate of f8074e71, with all features. It uses every documented public item
//! that fcc609fa lacked.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "most of this file only has to compile")]
#![allow(deprecated, reason = "a deprecated item still has to work")]

use std::fmt::{Debug, Display};

use coterie::{Delivery, MemberId, Messages, MissCause, Missed, ServiceInstance};

fn is_value<T: Copy + Debug + Eq + Send + Sync + Unpin + 'static>(value: T) -> T {
    value
}

fn next(messages: &mut Messages) -> impl Future<Output = Option<Result<Delivery, Missed>>> + Send {
    messages.next_or_missed()
}

fn notice(origin: Option<MemberId>, count: u64, cause: MissCause) -> Missed {
    is_value(Missed { origin, count, cause })
}

fn name(cause: MissCause) -> impl Display {
    is_value(cause)
}

fn reason(instance: &mut ServiceInstance) -> &mut Option<String> {
    &mut instance.reason
}

#[test]
fn causes_of_notices_keep_their_names() {
    let causes = [MissCause::Unrepaired, MissCause::Rejoined, MissCause::Unverifiable, MissCause::Overflow];
    assert_eq!(causes.map(|it| name(it).to_string()), ["unrepaired", "rejoined", "unverifiable", "overflow"]);
}
