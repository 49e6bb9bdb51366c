//! The `tracing` subscriber of the programs, which writes to stderr and is filtered by `RUST_LOG`.
//!
//! The library does not install it, because an application has its own subscriber or wants none.

use std::env::{self, VarError};
use std::io::{self, Write};

use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::{Failure, diagnostics};

/// Installs the subscriber.
pub(super) fn init() -> Result<(), Failure> {
    let wish = match env::var("RUST_LOG") {
        Ok(wish) => wish,
        Err(VarError::NotPresent) => String::new(),
        Err(error @ VarError::NotUnicode(_)) => {
            return Err(Failure::usage(format_args!("RUST_LOG: {error}")));
        }
    };
    let filter = filter(&wish)?;
    diagnostics::open()?;
    // Module paths help only a reader who filters by them.
    let written = tracing_subscriber::fmt::layer().with_target(!wish.is_empty()).with_writer(|| Stderr);
    let _ = tracing_subscriber::registry().with(written).with(filter).try_init();
    Ok(())
}

/// Parses comma-separated `LEVEL` or `TARGET=LEVEL` directives. The default is warnings, except from openraft.
fn filter(wish: &str) -> Result<Targets, Failure> {
    let filter = if wish.is_empty() { "warn,openraft=off" } else { wish };
    // The released name of the integrations crate still selects it.
    let filter = filter.replace("coterie_outlets", "coterie_integrations");
    filter.parse().map_err(|error| Failure::usage(format_args!("RUST_LOG={wish:?}: {error}")))
}

/// A writer that passes each line to the diagnostics sink.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        diagnostics::take(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn diagnostics_are_warnings_unless_somebody_wishes_others() {
        let usual = filter("").unwrap();
        assert!(usual.would_enable("coterie_seed", &Level::WARN));
        assert!(!usual.would_enable("coterie_seed", &Level::INFO));
        assert!(!usual.would_enable("openraft::core", &Level::ERROR));
        let wished = filter("info,coterie_peer=debug").unwrap();
        assert!(wished.would_enable("openraft::core", &Level::INFO));
        assert!(wished.would_enable("coterie_peer::shell", &Level::DEBUG));
    }

    #[test]
    fn released_crate_name_selects_integrations() {
        assert!(
            filter("coterie_outlets=debug")
                .unwrap()
                .would_enable("coterie_integrations::http", &Level::DEBUG)
        );
    }

    #[test]
    fn a_wrong_filter_is_named() {
        let failure = filter("warn,openraft=loud").unwrap_err();
        assert!(matches!(failure, Failure::Usage(_)));
        assert!(failure.to_string().starts_with("RUST_LOG=\"warn,openraft=loud\": "), "{failure}");
    }
}
