//! Merges the environment into a command line before clap parses it.
//!
//! An option declares its variable with clap's `env`. clap would take the value literally, so that `COTERIE_HTTP=` is
//! an invalid address, and it would let a variable conflict with a flag. This module therefore turns each variable that
//! applies into its flag, and hides the other variables from clap.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, Command, Parser};

use super::switch;
use super::variables::{list_items, trimmed};

/// Pairs of a variable and a flag or variable that overrides it. Its own flag and conflicting flags do so too.
const OVERRIDES: [(&str, &str); 2] = [("COTERIE_SEEDS", "COTERIE_CONFIG"), ("COTERIE_SEED", "--seeds")];

/// The variables that apply to `--check`. A probe inherits the node's variables but not its flags, so any other
/// variable might require a flag that is missing.
const CHECK_VARIABLES: [&str; 3] = ["COTERIE_CONFIG", "COTERIE_SEEDS", "COTERIE_LOG_FORMAT"];

/// Parses the command line `words`, which begins with the program's name. `environment` looks up a variable.
pub fn parse_from<C: Parser>(
    words: impl IntoIterator<Item = impl Into<OsString>>,
    environment: &dyn Fn(&OsStr) -> Option<OsString>,
) -> Result<C, clap::Error> {
    let (command, words) = merge(C::command(), words.into_iter().map(Into::into).collect(), environment)?;
    C::from_arg_matches_mut(&mut command.try_get_matches_from(words)?)
}

/// Returns `program` without its variables, and `words` with a flag for each variable that applies.
fn merge(
    program: Command,
    mut words: Vec<OsString>,
    environment: &dyn Fn(&OsStr) -> Option<OsString>,
) -> Result<(Command, Vec<OsString>), clap::Error> {
    let operands = words.split_off(words.iter().position(|word| word == "--").unwrap_or(words.len()));
    let mut command = &program;
    for word in words.iter().skip(1) {
        let Some(subcommand) = command.find_subcommand(word) else { break };
        command = subcommand;
    }
    // The help text names the variables, and clap prints it before it reads them.
    let wants_help = words.iter().any(|word| word == "--help" || word == "-h");
    if wants_help || command.has_subcommands() && command.get_arguments().next().is_none() {
        return Ok((program, [words, operands].concat()));
    }
    tidy_lists(command, &mut words);
    let given: Vec<&Arg> = words.iter().filter_map(|word| option_of(command, word)).collect();
    let value_of = |name: &OsStr| environment(name).and_then(trimmed);
    for option in command.get_arguments() {
        let Some(name) = option.get_env() else { continue };
        if let Some(value) = value_of(name)
            && !is_overridden(command, option, &given, &value_of)
        {
            words.extend(flag_for(option, name, value)?);
        }
    }
    Ok((without_variables(program), [words, operands].concat()))
}

/// Returns the option that `word` names as `--flag` or `--flag=value`.
fn option_of<'a>(command: &'a Command, word: &OsStr) -> Option<&'a Arg> {
    let word = word.to_string_lossy();
    let name = word.strip_prefix("--")?.split('=').next()?;
    command.get_arguments().find(|option| option.get_long() == Some(name))
}

/// Removes white space and empty items from the value of each flag that takes a list.
fn tidy_lists(command: &Command, words: &mut [OsString]) {
    let mut pending_separator = None;
    for word in words {
        let own_separator = option_of(command, word).and_then(Arg::get_value_delimiter);
        let text = word.to_str().unwrap_or_default();
        let list = match (own_separator, text.find('=')) {
            (Some(separator), Some(equals)) => Some((separator, text.split_at(equals + 1))),
            _ => pending_separator.map(|separator| (separator, ("", text))),
        };
        pending_separator = own_separator.filter(|_| !text.contains('='));
        if let Some((separator, (flag, list))) = list
            && list.contains(separator)
        {
            *word = format!("{flag}{}", tidy_list(list, separator)).into();
        }
    }
}

fn tidy_list(list: &str, separator: char) -> String {
    list_items(list, separator).join(&separator.to_string())
}

/// Whether the variable of `option` yields to one of the `given` flags or to another variable.
fn is_overridden(
    command: &Command,
    option: &Arg,
    given: &[&Arg],
    value_of: &dyn Fn(&OsStr) -> Option<OsString>,
) -> bool {
    let name = option.get_env().and_then(OsStr::to_str).unwrap_or_default();
    let has_flag = |long: &str| given.iter().any(|flag| flag.get_long() == Some(long));
    let excludes = |one: &Arg, other: &Arg| command.get_arg_conflicts_with(one).contains(&other);
    let is_present = |source: &str| match source.strip_prefix("--") {
        Some(long) => has_flag(long),
        None => value_of(source.as_ref()).is_some(),
    };
    given.iter().any(|&flag| flag == option || excludes(flag, option) || excludes(option, flag))
        || OVERRIDES.iter().any(|&(variable, source)| variable == name && is_present(source))
        || has_flag("check") && !CHECK_VARIABLES.contains(&name)
}

/// Returns the flag that has the same effect as `value` in the variable `name`, or `None` if it has no effect.
fn flag_for(option: &Arg, name: &OsStr, value: OsString) -> Result<Option<OsString>, clap::Error> {
    let mut flag = OsString::from(format!("--{}", option.get_long().unwrap_or_default()));
    if !option.get_action().takes_values() {
        let invalid = |problem| clap::Error::raw(ErrorKind::InvalidValue, problem);
        return Ok(switch::parse(name, &value).map_err(invalid)?.then_some(flag));
    }
    let list = option.get_value_delimiter().zip(value.to_str());
    let value = list.map(|(separator, list)| tidy_list(list, separator).into()).unwrap_or(value);
    flag.push("=");
    flag.push(&value);
    Ok((!value.is_empty()).then_some(flag))
}

fn without_variables(command: Command) -> Command {
    command.mut_args(|option| option.env(None)).mut_subcommands(without_variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Parser, Debug, Default, PartialEq)]
    struct Node {
        #[arg(long, env = "COTERIE_CONFIG")]
        config: Option<String>,
        #[arg(long, env = "COTERIE_SEEDS", value_delimiter = ',', conflicts_with = "config")]
        seeds: Vec<String>,
        #[arg(long, env = "COTERIE_SEED")]
        seed: Option<String>,
        #[arg(long, env = "COTERIE_HTTP")]
        http: Option<u16>,
        #[arg(long, env = "COTERIE_HTTP_TOKEN", requires = "http")]
        http_token: Option<String>,
        #[arg(long, env = "COTERIE_QUIET")]
        quiet: bool,
        #[arg(long)]
        check: bool,
        #[arg(last = true)]
        command: Vec<String>,
    }

    fn parse(variables: &[(&str, &str)], flags: &[&str]) -> Result<Node, clap::Error> {
        let environment = |name: &OsStr| variables.iter().find(|set| name == set.0).map(|set| set.1.into());
        parse_from(["node"].iter().chain(flags), &environment)
    }

    #[track_caller]
    fn assert_means(variables: &[(&str, &str)], flags: &[&str], expected: &str) {
        let expected = Node::try_parse_from(["node"].into_iter().chain(expected.split_whitespace()));
        assert_eq!(parse(variables, flags).unwrap(), expected.unwrap());
    }

    #[test]
    fn blank_variable_is_unset() {
        for blank in ["", " ", "\r"] {
            for name in ["COTERIE_CONFIG", "COTERIE_SEEDS", "COTERIE_HTTP_TOKEN", "COTERIE_QUIET"] {
                assert_eq!(parse(&[(name, blank)], &[]).unwrap(), Node::default(), "{name}={blank:?}");
            }
        }
        assert_means(&[("COTERIE_CONFIG", ""), ("COTERIE_SEEDS", "a:1")], &[], "--seeds a:1");
    }

    #[test]
    fn white_space_and_empty_items_are_removed() {
        assert_means(&[("COTERIE_HTTP", " 80\r")], &[], "--http 80");
        assert_means(&[("COTERIE_SEEDS", "a:1, b:2,,\r\n")], &[], "--seeds a:1,b:2");
        assert_means(&[("COTERIE_SEEDS", ",")], &[], "");
        assert_means(&[], &["--seeds", "a:1, b:2,", "--seeds=,c:3"], "--seeds a:1,b:2,c:3");
        assert_means(&[], &["--config", "a,,b"], "--config a,,b");
    }

    #[test]
    fn flags_override_variables() {
        let both = [("COTERIE_CONFIG", "variable"), ("COTERIE_SEEDS", "variable:1")];
        assert_means(&both, &[], "--config variable");
        assert_means(&both, &["--config=flag"], "--config flag");
        assert_means(&both, &["--seeds", "flag:1"], "--seeds flag:1");
        assert_means(&both[1..], &["--config", "flag"], "--config flag");
        assert_means(&[("COTERIE_SEED", "variable:1")], &["--seeds", "flag:1"], "--seeds flag:1");
        let conflict = parse(&[], &["--config", "flag", "--seeds", "flag:1"]).unwrap_err();
        assert_eq!(conflict.kind(), ErrorKind::ArgumentConflict);
    }

    #[test]
    fn words_after_separator_are_not_flags() {
        let words = ["--", "--http", "--help", "--seeds=a,,"];
        assert_means(&[("COTERIE_HTTP", "80")], &words, "--http 80 -- --http --help --seeds=a,,");
    }

    #[test]
    fn check_ignores_variable_that_requires_a_flag() {
        let variables = [("COTERIE_HTTP_TOKEN", "file"), ("COTERIE_SEEDS", "a:1")];
        assert_eq!(parse(&variables, &[]).unwrap_err().kind(), ErrorKind::MissingRequiredArgument);
        assert_means(&variables, &["--check"], "--check --seeds a:1");
    }

    #[test]
    fn switch_variable_accepts_usual_spellings() {
        for (value, expected) in [("1", true), ("True", true), ("yes", true), ("0", false), ("OFF", false)] {
            assert_eq!(parse(&[("COTERIE_QUIET", value)], &[]).unwrap().quiet, expected, "{value}");
        }
        assert!(parse(&[("COTERIE_QUIET", "maybe")], &[]).unwrap_err().to_string().contains("COTERIE_QUIET"));
    }

    #[test]
    fn help_names_variables_despite_invalid_value() {
        let help = parse(&[("COTERIE_HTTP", "x")], &["--help"]).unwrap_err();
        assert!(help.to_string().contains("COTERIE_HTTP="), "{help}");
    }
}
