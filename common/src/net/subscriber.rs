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
    let directives = match env::var("RUST_LOG") {
        Ok(directives) => directives,
        Err(VarError::NotPresent) => String::new(),
        Err(error @ VarError::NotUnicode(_)) => {
            return Err(Failure::usage(format_args!("RUST_LOG: {error}")));
        }
    };
    let filter = filter(&directives)?;
    diagnostics::open()?;
    // Show module paths only if `RUST_LOG` is set, because they are useful only for writing a filter.
    let layer = tracing_subscriber::fmt::layer().with_target(!directives.is_empty()).with_writer(|| Stderr);
    let _ = tracing_subscriber::registry().with(layer).with(filter).try_init();
    Ok(())
}

/// Parses comma-separated `LEVEL` or `TARGET=LEVEL` directives. The default is warnings, except from openraft.
fn filter(directives: &str) -> Result<Targets, Failure> {
    let filter = if directives.is_empty() { "warn,openraft=off" } else { directives };
    // The released name of the integrations crate still selects it.
    let filter = filter.replace("coterie_outlets", "coterie_integrations");
    filter.parse().map_err(|error| Failure::usage(format_args!("RUST_LOG={directives:?}: {error}")))
}

/// A writer that passes each line to the diagnostics sink.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        diagnostics::write(text);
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
    fn filter_defaults_to_warnings() {
        let default_filter = filter("").unwrap();
        assert!(default_filter.would_enable("coterie_seed", &Level::WARN));
        assert!(!default_filter.would_enable("coterie_seed", &Level::INFO));
        assert!(!default_filter.would_enable("openraft::core", &Level::ERROR));
        let custom = filter("info,coterie_peer=debug").unwrap();
        assert!(custom.would_enable("openraft::core", &Level::INFO));
        assert!(custom.would_enable("coterie_peer::tokio_shell", &Level::DEBUG));
    }

    #[test]
    fn old_crate_name_in_filter_selects_integrations() {
        assert!(
            filter("coterie_outlets=debug")
                .unwrap()
                .would_enable("coterie_integrations::http", &Level::DEBUG)
        );
    }

    #[test]
    fn invalid_filter_is_a_usage_error() {
        let failure = filter("warn,openraft=loud").unwrap_err();
        assert!(matches!(failure, Failure::Usage(_)));
        assert!(failure.to_string().starts_with("RUST_LOG=\"warn,openraft=loud\": "), "{failure}");
    }
}
