//! The commands of the `coterie up` prompt, and their parser.

/// The one-line help above the prompt.
pub(super) const HELP: &str = "kill|stop|resume|restart|leave NODE.., why [NODE], send TEXT, help, quit";

/// The one-line help with `--election`.
pub(super) const ELECTION_HELP: &str =
    "kill leader, kill|stop|resume|restart|leave NODE.., why, send TEXT, help, quit";

/// The line that `--election` adds to the output of the `help` command.
pub(super) const ELECTION_LONG_HELP: &str =
    "leader names the peer that leads the election, as in: kill leader";

/// The output of the `help` command.
pub(super) const LONG_HELP: &str = "\
kill NODE..     kill the process (SIGKILL)
stop NODE..     pause the process (SIGSTOP); its connections stay open
resume NODE..   resume a paused process (SIGCONT)
restart NODE..  kill the process if it is running, then start it again
leave NODE..    shut the node down gracefully (SIGTERM)
why [NODE]      show the full timeline of the last kill or pause of a peer
send TEXT       broadcast TEXT from one of the peers
quit            stop all nodes and exit
NODE is a name from the table, such as s1 or p3, or an address";

/// The commands that tab completion offers.
pub(super) const COMMANDS: [&str; 9] =
    ["kill", "stop", "resume", "restart", "leave", "why", "send", "help", "quit"];

/// A parsed prompt command, for at most one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill(String),
    Stop(String),
    Resume(String),
    Restart(String),
    Leave(String),
    /// Shows the full timeline of the named peer's death, or of the last death.
    Why(Option<String>),
    Send(String),
    Help,
    Quit,
    Empty,
    Invalid(String),
}

/// Parses a line into one action per node that it names. Most commands have a one-letter abbreviation.
pub(super) fn parse(line: &str) -> Vec<Action> {
    let line = line.trim();
    let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
    let rest = rest.trim().to_owned();
    let for_each_node = |action: fn(String) -> Action| {
        if rest.is_empty() {
            vec![Action::Invalid(format!("{word} needs a node name, such as s1 or p3"))]
        } else {
            rest.split_whitespace().map(|node| action(node.to_owned())).collect()
        }
    };
    let action = match word.to_lowercase().as_str() {
        "" => Action::Empty,
        "kill" | "k" => return for_each_node(Action::Kill),
        "stop" | "s" => return for_each_node(Action::Stop),
        "resume" | "c" => return for_each_node(Action::Resume),
        "restart" | "r" => return for_each_node(Action::Restart),
        "leave" | "l" => return for_each_node(Action::Leave),
        "why" | "w" => Action::Why((!rest.is_empty()).then_some(rest)),
        "send" if rest.is_empty() => Action::Invalid("send needs a message, such as: send hello".to_owned()),
        "send" => Action::Send(rest),
        "help" | "?" | "h" => Action::Help,
        "quit" | "q" | "exit" => Action::Quit,
        _ => Action::Invalid(format!("unknown command {word:?}; type help for the list")),
    };
    vec![action]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parser_accepts_commands_and_explains_errors() {
        let [p1, p4] = ["p1", "p4"].map(|name| Action::Kill(name.to_owned()));
        assert_eq!(parse("KILL p1  p4"), [p1, p4]);
        assert_eq!(parse(" send  hello there "), [Action::Send("hello there".to_owned())]);
        assert_eq!(parse("why"), [Action::Why(None)]);
        assert_eq!(parse(""), [Action::Empty]);
        std::assert_matches!(
            &parse("kill")[..],
            [Action::Invalid(text)] if text.starts_with("kill needs a node")
        );
        std::assert_matches!(
            &parse("dance")[..],
            [Action::Invalid(text)] if text.starts_with("unknown command \"dance\"")
        );
        for line in LONG_HELP.lines().chain([HELP, ELECTION_HELP, ELECTION_LONG_HELP]) {
            assert!(line.len() <= 80, "too wide for an 80-column terminal: {line}");
        }
    }
}
