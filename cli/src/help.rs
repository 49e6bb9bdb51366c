//! The layout of `coterie --help`, which groups the commands by task.

use clap::Command;

/// Each heading, with the first of its commands. The commands keep the order of their definition.
const GROUPS: [(&str, &str); 7] = [
    ("Run nodes", "up"),
    ("See the cluster's state", "members"),
    ("Find the cause of a problem", "explain"),
    ("Act on members", "send"),
    ("Maintain the seeds", "seed-add"),
    ("Secure a cluster", "keygen"),
    ("Tools", "share"),
];

/// Returns clap's template for a program with the subcommands of `program`.
pub(crate) fn template(program: &Command) -> String {
    let commands = || program.get_subcommands().filter(|command| !command.is_hide_set());
    let width = commands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for command in commands() {
        let name = command.get_name();
        if let Some((heading, _)) = GROUPS.iter().find(|(_, first)| *first == name) {
            text += &format!("\n{heading}:\n");
        }
        text += &format!("  {name:width$}  {}\n", command.get_about().cloned().unwrap_or_default());
    }
    text + "\nOptions:\n{options}{after-help}"
}
