//! The `tracing` subscriber of the programs, which writes to stderr and is filtered by `RUST_LOG`.
//!
//! The library does not install it, because an application has its own subscriber or wants none.

use std::env;
use std::io::{self, Write};

use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use super::diagnostics;
use super::variables::{list_items, variable};
use crate::net::Failure;

/// Installs the subscriber.
pub(super) fn init() -> Result<(), Failure> {
    let directives = variable("RUST_LOG").unwrap_or_default().into_string();
    let directives =
        directives.map_err(|value| Failure::usage(format_args!("RUST_LOG={value:?}: not valid UTF-8")))?;
    let directives = list_items(&directives, ',').join(",");
    let filter = filter(&directives)?;
    diagnostics::open()?;
    // Show module paths only if `RUST_LOG` is set, because they are useful only for writing a filter.
    let layer = tracing_subscriber::fmt::layer().with_target(!directives.is_empty()).with_writer(|| Stderr);
    let layer = if diagnostics::is_json() { JsonLayer.boxed() } else { layer.boxed() };
    let _ = tracing_subscriber::registry().with(layer).with(filter).try_init();
    Ok(())
}

/// A layer that writes each event as a JSON line. The event's fields are part of the message, as they are in text.
struct JsonLayer;

impl<S: Subscriber> Layer<S> for JsonLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut message = String::new();
        // A field that fails to format only shortens the message.
        let _ = DefaultFields::new().format_fields(Writer::new(&mut message), event);
        let metadata = event.metadata();
        diagnostics::write(
            diagnostics::format_line(*metadata.level(), Some(metadata.target()), &message).as_bytes(),
        );
    }
}

/// Selects the format of stderr from this process's `--log-format`, if its command has that option.
///
/// It runs before the command line is parsed, so that a usage error has the requested format too.
pub(super) fn select_format<C: clap::CommandFactory>() {
    let args: Vec<String> = env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    let from_variable = variable("COTERIE_LOG_FORMAT").unwrap_or_default();
    if requested_format(&args, from_variable.to_str()) != Some("json") {
        return;
    }
    let program = C::command();
    let command = args.first().and_then(|name| program.find_subcommand(name)).unwrap_or(&program);
    if command.get_arguments().any(|argument| argument.get_long() == Some("log-format")) {
        diagnostics::use_json();
    }
}

/// Returns the value of `--log-format` in `args`, or else that of its variable.
fn requested_format<'a>(args: &'a [String], variable: Option<&'a str>) -> Option<&'a str> {
    let mut words = args.iter().map(String::as_str).take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        if word == "--log-format" {
            return words.next();
        }
        if let Some(value) = word.strip_prefix("--log-format=") {
            return Some(value);
        }
    }
    variable
}

/// Parses comma-separated `LEVEL` or `TARGET=LEVEL` directives. The default is warnings, except from openraft.
fn filter(directives: &str) -> Result<Targets, Failure> {
    let filter = if directives.is_empty() { "warn,openraft=off" } else { directives };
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
    fn format_option_overrides_variable() {
        let format = |line: &str, variable| {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            requested_format(&args, variable).map(str::to_owned)
        };
        assert_eq!(format("peer 1 --log-format json", None).as_deref(), Some("json"));
        assert_eq!(format("peer --log-format=text 1", Some("json")).as_deref(), Some("text"));
        assert_eq!(format("peer 1", Some("json")).as_deref(), Some("json"));
        assert_eq!(format("lead job -- worker --log-format json", None), None, "an option of the child");
    }

    #[test]
    fn invalid_filter_is_a_usage_error() {
        let failure = filter("warn,openraft=loud").unwrap_err();
        std::assert_matches!(failure, Failure::Usage(_));
        assert!(failure.to_string().starts_with("RUST_LOG=\"warn,openraft=loud\": "), "{failure}");
    }
}
