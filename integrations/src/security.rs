//! How far a node trusts the clients of its HTTP and DNS ports.

use std::net::{IpAddr, SocketAddr};

use coterie_common::net::{Authenticator, Failure};

/// The rules of a node, or of one of its ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Security {
    /// The cluster has keys.
    Secure,
    /// The cluster has no keys, and the port is bound beyond the loopback. It has the rules of a secure cluster.
    Exposed,
    /// The cluster has no keys, and the port is bound to the loopback.
    Loopback,
    /// The cluster has no keys, and the node runs with `--insecure`.
    Insecure,
}

impl Security {
    /// Returns the rules of a node's ports on the loopback. `--insecure` has no effect in a cluster with keys.
    pub(crate) fn of_node(auth: &Authenticator, is_insecure: bool) -> Self {
        match (auth.is_secure(), is_insecure) {
            (true, _) => Security::Secure,
            (false, false) => Security::Loopback,
            (false, true) => Security::Insecure,
        }
    }

    /// Returns the rules of this node's port that is bound to `ip`.
    pub(crate) fn at(self, ip: IpAddr) -> Self {
        if self == Security::Loopback && !ip.to_canonical().is_loopback() { Security::Exposed } else { self }
    }

    /// Whether every client needs a token for the cluster's data.
    pub(crate) fn needs_token(self) -> bool {
        matches!(self, Security::Secure | Security::Exposed)
    }

    /// Returns the end of an error, which names `--insecure` if that would lift the rule.
    pub(crate) fn opt_out(self) -> &'static str {
        match self {
            Security::Exposed | Security::Loopback => {
                "; or, if you trust every client that can reach the port, pass --insecure (COTERIE_INSECURE=true)"
            }
            Security::Secure | Security::Insecure => "",
        }
    }

    /// Fails unless this node may serve `option` at `at` although the port has this `weakness`.
    pub(crate) fn check_unprotected(
        self,
        (option, at): (&str, SocketAddr),
        weakness: &str,
        remedy: &str,
    ) -> Result<(), Failure> {
        if self == Security::Insecure || at.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        let node = if self == Security::Secure { "a secure cluster" } else { "this node" };
        let opt_out = self.opt_out();
        Err(Failure::usage(format!(
            "{option} {at}: {weakness}, so {node} serves it only on loopback; {remedy}{opt_out}"
        )))
    }
}
