//! Generates the command-line and metrics references from the code.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::{Arg, Command, CommandFactory};
use coterie_cli::command::Cli;
use coterie_integrations::{Metric, common_metric_catalog};

use super::generated::check_generated;

/// Escapes text outside code spans, so that Markdown does not read `<name>` as HTML.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let parts =
        parts.map(|(index, part)| if index % 2 == 0 { part.replace('<', "&lt;") } else { part.into() });
    parts.collect::<Vec<_>>().join("`")
}

/// Formats text as one cell of a table.
fn cell(text: &str) -> String {
    escape(&text.split_whitespace().collect::<Vec<_>>().join(" ")).replace('|', "\\|")
}

fn sentence(text: &str) -> String {
    if text.ends_with('.') { text.to_owned() } else { format!("{text}.") }
}

fn argument_row(argument: &Arg) -> String {
    let takes_value = argument.get_action().takes_values();
    let value = argument.get_value_names().filter(|_| takes_value).map(|names| names.join(" "));
    let name = argument.get_long().map(|long| format!("--{long}")).into_iter().chain(value);
    let name = name.collect::<Vec<_>>().join(" ");

    let help = argument.get_long_help().or(argument.get_help());
    let help = help.unwrap_or_else(|| panic!("{name} has no help")).to_string();
    let mut text = help.split("\n\n").map(sentence).collect::<Vec<_>>().join(" ");
    if takes_value {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set()).map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        });
        let values = values.collect::<Vec<_>>();
        if !values.is_empty() {
            write!(text, " Values: {}.", values.join(", ")).unwrap();
        }
        let defaults = argument.get_default_values().iter().map(|value| value.to_string_lossy());
        let defaults = defaults.collect::<Vec<_>>();
        if !defaults.is_empty() && !argument.is_hide_default_value_set() {
            write!(text, " Default: `{}`.", defaults.join(",")).unwrap();
        }
    }
    let variable = argument.get_env().map_or_default(|name| format!("`{}` ", name.display()));
    format!("| {} | {variable}| {} |\n", cell(&format!("`{name}`")), cell(&text))
}

/// Appends the section of `command`, followed by those of its subcommands. `described_by` maps each option's row to the
/// first command that has it. Later commands only link there.
fn write_command(
    page: &mut String,
    described_by: &mut BTreeMap<String, String>,
    parent: &str,
    command: &Command,
) {
    let name = format!("{parent} {}", command.get_name());
    let about = command.get_long_about().or(command.get_about());
    let about = about.unwrap_or_else(|| panic!("{name} has no description")).to_string();
    let paragraphs: Vec<String> = about.split("\n\n").map(|paragraph| escape(&sentence(paragraph))).collect();
    let usage = command.clone().render_usage();
    let examples = command.get_after_help().map_or_default(|text| format!("\n\n{text}"));
    writeln!(page, "## {name}\n\n{}\n\n```text\n{usage}{examples}\n```", paragraphs.join("\n\n")).unwrap();

    let mut arguments: Vec<&Arg> = command.get_arguments().collect();
    arguments.retain(|argument| !argument.is_hide_set() && argument.get_id() != "help");
    let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
    arguments.retain(|argument| {
        let Some(long) = argument.get_long() else { return true };
        let first = described_by.entry(argument_row(argument)).or_insert_with(|| name.clone());
        if *first != name {
            shared.entry(first.clone()).or_default().push(format!("`--{long}`"));
        }
        *first == name
    });
    let mut headings: Vec<Option<&str>> = vec![None];
    for heading in arguments.iter().map(|argument| argument.get_help_heading()) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    for heading in headings {
        let in_group = arguments.iter().filter(|argument| argument.get_help_heading() == heading);
        let rows: String = in_group.map(|argument| argument_row(argument)).collect();
        if !rows.is_empty() {
            let title = heading.unwrap_or("Argument");
            write!(page, "\n| {title} | Variable | Description |\n|---|---|---|\n{rows}").unwrap();
        }
    }
    for (first, options) in shared {
        writeln!(page, "\nAs for [{first}](#{}): {}.", first.replace(' ', "-"), options.join(", ")).unwrap();
    }
    page.push('\n');
    for subcommand in documented_subcommands(command) {
        write_command(page, described_by, &name, subcommand);
    }
}

fn documented_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

#[test]
fn cli_reference_is_current() {
    let mut program = Cli::command();
    program.build();
    let mut page = "| Command | Purpose |\n|---|---|\n".to_owned();
    for command in documented_subcommands(&program) {
        let name = command.get_name();
        let about = cell(&command.get_about().unwrap().to_string());
        writeln!(page, "| [{name}](#coterie-{name}) | {about} |").unwrap();
    }
    page.push('\n');
    let mut described_by = BTreeMap::new();
    for command in documented_subcommands(&program) {
        write_command(&mut page, &mut described_by, "coterie", command);
    }
    check_generated("docs/reference/cli.md", &page);
}

#[test]
fn metrics_reference_is_current() {
    let sections = [
        ("Seeds and peers", common_metric_catalog()),
        ("Seeds", coterie_seed::tokio_shell::metric_catalog()),
        ("Peers", coterie_peer::tokio_shell::metric_catalog()),
    ];
    let mut page = String::new();
    for (title, catalog) in sections {
        writeln!(page, "## {title}\n\n| Metric | Type | Description |\n|---|---|---|").unwrap();
        let mut metrics: Vec<_> = catalog.iter().map(Metric::describe).collect();
        metrics.sort_by_key(|metric| (metric.kind == "counter", metric.kind, metric.name.clone()));
        for metric in metrics {
            let help = cell(&sentence(&metric.help));
            writeln!(page, "| `{}` | {} | {help} |", metric.name, metric.kind).unwrap();
        }
        page.push('\n');
    }
    check_generated("docs/reference/metrics.md", &page);
}
