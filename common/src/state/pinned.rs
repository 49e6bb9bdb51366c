//! The English texts that released nodes compare or store. None of them may change.
//!
//! The released messages have no field for these facts, so a node recognises each by its text. Give a new fact a field or
//! a variant instead.

/// The key of a seed's health warning during the rejoin period. Peers and observers recognise the period by it.
pub const REJOIN_WARNING: &str = "members are rejoining after a restore";

/// The key of the health warning about a certificate. It is the only one for which `doctor` of 0.4.0 does not fail.
pub const CERTIFICATE_WARNING: &str = "the HTTPS certificate needs renewal";

/// The key of the health warning about another seed. A seed of 0.4.0 takes the cause of `seed_unavailable` from it.
pub const NOT_CONNECTED_WARNING: &str = "seed *address* is not connected";

/// The detail of the rejection of a correct report about a member that has since returned. The reporter compares it.
pub const RETURNED_FROM_PAUSE: &str = "it has returned within its pause tolerance";

/// The end of a stored refusal of a shard count. It is replicated state, so every release must store the same text.
pub const STORED_COUNT_ADVICE: &str = "use another name or stop all its candidates first";

/// Returns the option of the hook that `warning` is about, if it is about one.
///
/// A seed before 0.5.0 sends the hook's command or file after the option. A command can hold any text, so only the start
/// of the warning is reliable.
pub fn failing_hook_option(warning: &str) -> Option<&str> {
    let (option, _) = warning.trim_start_matches("reloading ").split_once(' ')?;
    (option.starts_with("--") && warning.contains(" is failing")).then_some(option)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RejectReason, Rejection};

    #[test]
    fn texts_are_those_of_the_releases() {
        assert_eq!(REJOIN_WARNING, "members are rejoining after a restore");
        assert_eq!(CERTIFICATE_WARNING, "the HTTPS certificate needs renewal");
        assert_eq!(NOT_CONNECTED_WARNING, "seed *address* is not connected");
        assert_eq!(STORED_COUNT_ADVICE, "use another name or stop all its candidates first");
        assert_eq!(
            Rejection::returned_from_pause(),
            Rejection::new(RejectReason::Alive, "it has returned within its pause tolerance")
        );
    }

    #[test]
    fn every_released_form_of_a_hook_warning_is_recognised() {
        for (warning, option) in [
            ("--on-event curl -H 'Key: secret' is failing: exit status: 1", Some("--on-event")),
            ("--on-death a\nb is failing: exit status: 1; later deaths stay queued", Some("--on-death")),
            ("--on-file-change reload is failing: exit status: 1", Some("--on-file-change")),
            ("--hosts-file is failing: cannot write hosts", Some("--hosts-file")),
            ("--template for a.txt is failing: line 1", Some("--template")),
            ("reloading --template for a.txt is failing: line 1", Some("--template")),
            ("--on-event is failing", Some("--on-event")),
            ("the disk is slow: it is failing", None),
            ("--lease is short", None),
        ] {
            assert_eq!(failing_hook_option(warning), option, "{warning}");
        }
    }
}
