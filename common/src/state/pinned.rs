//! The English texts that release 0.5.0 sends or stores, and by which a node must decide. None of them may change.
//!
//! The messages and files have no field for these facts. One function turns each text into a value where it arrives, and no
//! other code reads its words. Give a new fact a field or a variant instead.
//!
//! The keys of all health warnings are such texts too. They stand in their declarations, and
//! [`Received`](crate::health::warnings::Received) maps them to their kinds.

/// The key of a seed's health warning during the rejoin period. Peers and observers recognise the period by it.
pub const REJOIN_WARNING: &str = "members are rejoining after a restore";

/// The detail of the rejection of a correct report about a member that has since returned.
pub const RETURNED_FROM_PAUSE: &str = "it has returned within its pause tolerance";

/// The start of the reason with which a seed closes a session that has neither a token nor the key of a seed.
pub const NEEDS_CREDENTIAL: &str =
    "this cluster is secure, so a request needs a token (--token-file) or a seed's key (--key-file)";

/// The end of a stored refusal of a shard count. It is replicated state, so every release must store the same text.
pub const STORED_COUNT_ADVICE: &str = "use another name or stop all its candidates first";

/// The cause of a problem for which the nodes have no evidence. The HTTP API passes it on, and the web page compares it.
pub const CAUSE_UNKNOWN: &str = "cause unknown";

/// The first line of a generated hosts file. A node overwrites only a file that has it.
pub const HOSTS_HEAD: &str = "# The members of this cluster. Written anew when they change.\n";

/// Separates the requester of a drain from the operator's reason, in the claim that the seeds store.
pub const BEFORE_DRAIN_REASON: &str = ": ";

/// Separates the cause of a rejected join from the advice, in the report that a seed sends to the others.
const BEFORE_ADVICE: &str = "; ";

/// A cause that a member states for giving up work, and that the seeds act on. The log stores its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimKind {
    /// The leader's lease has ended.
    LeaseLapsed,
    /// The seeds have named the candidate before it had a lease. Its work has not started.
    NoLeaseYet,
    /// The application has reported a failure.
    WorkFailed,
}

impl ClaimKind {
    /// Returns the claim that a member sends.
    pub const fn text(self) -> &'static str {
        match self {
            ClaimKind::LeaseLapsed => "its lease has run out",
            ClaimKind::NoLeaseYet => "it has no lease yet",
            ClaimKind::WorkFailed => "its work has failed",
        }
    }

    /// Returns the kind of `claim`, or `None` if that is free text.
    pub fn of(claim: &str) -> Option<Self> {
        [Self::LeaseLapsed, Self::NoLeaseYet, Self::WorkFailed].into_iter().find(|kind| kind.text() == claim)
    }
}

/// Returns whether a `warning` in a seed's status announces the rejoin period.
pub fn is_rejoin_warning(warning: &str) -> bool {
    warning.starts_with(REJOIN_WARNING)
}

/// Returns whether the `detail` of a rejected report states that the member has returned from a pause.
pub fn is_return_from_pause(detail: &str) -> bool {
    detail == RETURNED_FROM_PAUSE
}

/// Returns whether a seed has closed a session with this `reason` because the client has no credential.
pub fn is_missing_credential(reason: &str) -> bool {
    reason.starts_with(NEEDS_CREDENTIAL)
}

/// Returns the `detail` of a stored refusal without its advice, if it refuses a shard count.
pub fn count_refusal(detail: &str) -> Option<&str> {
    detail.strip_suffix(STORED_COUNT_ADVICE)
}

/// Returns whether the `cause` of a problem only states that there is no evidence.
pub fn is_cause_unknown(cause: &str) -> bool {
    cause == CAUSE_UNKNOWN
}

/// Returns whether a node has generated the hosts file with this `content`.
pub fn is_generated_hosts_file(content: &str) -> bool {
    content.starts_with(HOSTS_HEAD.trim_end())
}

/// Returns the operator's reason in the `claim` of a drain, if it has one.
pub fn drain_reason(claim: &str) -> Option<&str> {
    claim.split_once(BEFORE_DRAIN_REASON).map(|(_, reason)| reason)
}

/// Returns the `explanation` of a rejected join without its advice.
pub fn without_advice(explanation: &str) -> &str {
    explanation.split_once(BEFORE_ADVICE).map_or(explanation, |(cause, _)| cause)
}

/// Each literal is a text as release 0.5.0 writes it.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_have_their_kinds() {
        for (claim, kind) in [
            ("its lease has run out", Some(ClaimKind::LeaseLapsed)),
            ("it has no lease yet", Some(ClaimKind::NoLeaseYet)),
            ("its work has failed", Some(ClaimKind::WorkFailed)),
            ("its command has exited with 1", None),
        ] {
            assert_eq!(ClaimKind::of(claim), kind, "{claim}");
        }
    }

    #[test]
    fn sent_texts_are_recognised() {
        assert_eq!(REJOIN_WARNING, "members are rejoining after a restore");
        assert!(is_rejoin_warning("members are rejoining after a restore: so"));
        assert!(!is_rejoin_warning("not in a cluster yet: members are rejoining after a restore"));
        assert!(is_return_from_pause("it has returned within its pause tolerance"));
        assert!(!is_return_from_pause(""));
        let needs =
            "this cluster is secure, so a request needs a token (--token-file) or a seed's key (--key-file)";
        assert_eq!(NEEDS_CREDENTIAL, needs);
        assert!(is_missing_credential(&format!(
            "{needs} (not_allowed: the client is not a member and has no token)"
        )));
        assert!(!is_missing_credential(
            "the seed does not accept the token (not_allowed: the token was revoked)"
        ));
        assert!(is_cause_unknown("cause unknown") && !is_cause_unknown("cause"));
        let revoked = "the token was revoked for this address; create a new one with `coterie token`";
        assert_eq!(without_advice(revoked), "the token was revoked for this address");
        assert_eq!(without_advice("the token was revoked"), "the token was revoked");
    }

    #[test]
    fn stored_texts_are_recognised() {
        assert_eq!(count_refusal("so; use another name or stop all its candidates first"), Some("so; "));
        assert_eq!(count_refusal("stop all its candidates first"), None);
        assert!(is_generated_hosts_file("# The members of this cluster. Written anew when they change.\r\n"));
        assert!(!is_generated_hosts_file("127.0.0.1\tlocalhost\n"));
        assert_eq!(drain_reason("requested over HTTP by ::1: disk: full"), Some("disk: full"));
        assert_eq!(drain_reason("requested over HTTP by ::1"), None);
    }
}
