//! The prompt: line editing, history and tab completion.

use crossterm::event::{Event, KeyEvent};
use ratatui_core::text::Span;
use tui_input::backend::crossterm::to_input_request;

/// The text shown before the input.
const PROMPT: &str = "> ";

/// The line being edited, and the history of entered lines.
#[derive(Debug, Default)]
pub(super) struct Input {
    typed: tui_input::Input,
    /// The entered lines, oldest first.
    history: Vec<String>,
    /// The index of the history entry being shown. It equals the history's length for a new line.
    history_index: usize,
}

impl Input {
    /// Returns the prompt with the text around the cursor that fits in `width`, and the cursor's column.
    pub(super) fn visible_text(&self, width: usize) -> (String, u16) {
        let scroll = self.typed.visual_scroll(width.saturating_sub(PROMPT.len() + 1));
        // Count columns, because a character may be two columns wide.
        let mut hidden = 0;
        let is_hidden = |letter: &char| {
            let hides = hidden < scroll;
            hidden += if hides { Span::raw(letter.to_string()).width() } else { 0 };
            hides
        };
        let text: String = self.typed.value().chars().skip_while(is_hidden).collect();
        let column = self.typed.visual_cursor().saturating_sub(hidden) + PROMPT.len();
        (format!("{PROMPT}{text}"), u16::try_from(column).unwrap_or(u16::MAX))
    }

    /// Applies a key that inserts, moves or deletes, with the usual shell bindings.
    pub(super) fn edit(&mut self, key: KeyEvent) {
        if let Some(request) = to_input_request(&Event::Key(key)) {
            self.typed.handle(request);
        }
    }

    /// Takes the current line and adds it to the history.
    pub(super) fn enter(&mut self) -> String {
        let line = self.typed.value_and_reset();
        if !line.trim().is_empty() && self.history.last() != Some(&line) {
            self.history.push(line.clone());
        }
        self.history_index = self.history.len();
        line
    }

    /// Shows the previous history entry.
    pub(super) fn history_previous(&mut self) {
        self.show_history_entry(self.history_index.saturating_sub(1));
    }

    /// Shows the next history entry, or an empty line after the last.
    pub(super) fn history_next(&mut self) {
        self.show_history_entry((self.history_index + 1).min(self.history.len()));
    }

    fn show_history_entry(&mut self, index: usize) {
        self.history_index = index;
        self.typed = self.history.get(index).cloned().unwrap_or_default().into();
    }

    /// Extends the last word to the longest common prefix of its candidates.
    ///
    /// The candidates are `words` for the first word, and the node names for later words.
    pub(super) fn complete(&mut self, words: &[&str], names: &[(String, String)]) {
        let typed = self.typed.value();
        let begin = typed.rfind(' ').map_or(0, |space| space + 1);
        let word = &typed[begin..];
        let known: Vec<&str> = match begin {
            0 => words.to_vec(),
            _ => names.iter().map(|(_, name)| name.as_str()).collect(),
        };
        let candidates: Vec<&str> = known.into_iter().filter(|known| known.starts_with(word)).collect();
        let Some((first, others)) = candidates.split_first() else { return };
        let common = |length: &usize| others.iter().all(|other| other.starts_with(&first[..*length]));
        let length = (word.len()..=first.len()).rev().find(common).unwrap_or(word.len());
        let end = if others.is_empty() { " " } else { "" };
        self.typed = format!("{}{}{end}", &typed[..begin], &first[..length]).into();
    }
}

#[cfg(test)]
mod tests {
    use crossterm::event::KeyCode;

    use super::*;

    fn press(input: &mut Input, text: &str) {
        text.chars().for_each(|letter| input.edit(KeyCode::Char(letter).into()));
    }

    fn typed(text: &str) -> Input {
        let mut input = Input::default();
        press(&mut input, text);
        input
    }

    #[test]
    fn long_line_scrolls_to_the_cursor() {
        let mut input = typed("say 0123456789");
        assert_eq!(input.visible_text(10), ("> 3456789".to_owned(), 9));
        input.edit(KeyCode::Home.into());
        press(&mut input, "x");
        assert_eq!(input.visible_text(80), ("> xsay 0123456789".to_owned(), 3));
        assert_eq!(typed("say 東京東京").visible_text(10), ("> 京東京".to_owned(), 8));
    }

    #[test]
    fn tab_completes_the_common_prefix() {
        let complete = |text: &str| {
            let mut input = typed(text);
            let names = ["p1", "p10", "p2", "s1"].map(|name| (String::new(), name.to_owned()));
            input.complete(&["kill", "stop", "resume", "restart"], &names);
            input.enter()
        };
        assert_eq!(complete("k"), "kill ");
        assert_eq!(complete("re"), "res", "resume or restart");
        assert_eq!(complete("kill s"), "kill s1 ");
        assert_eq!(complete("kill p1"), "kill p1", "p1 or p10");
        assert_eq!(complete("kill x"), "kill x");
    }

    #[test]
    fn history_recalls_entered_lines() {
        let mut input = typed("kill p1");
        input.enter();
        press(&mut input, "stop p2");
        input.enter();
        let mut seen = Vec::new();
        for step in [
            Input::history_previous,
            Input::history_previous,
            Input::history_previous,
            Input::history_next,
            Input::history_next,
        ] {
            step(&mut input);
            seen.push(input.typed.value().to_owned());
        }
        assert_eq!(seen, ["stop p2", "kill p1", "kill p1", "stop p2", ""]);
    }
}
