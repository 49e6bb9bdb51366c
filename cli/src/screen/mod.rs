//! A live terminal screen: a table at the top, recent events below it, and a prompt at the bottom.
//!
//! Setting `NO_COLOR` disables colours.

mod input;
mod scene;

use std::io::{self, IsTerminal, Stdout, Write};
use std::time::Duration;

use coterie_common::base::log_event::escape_controls;
use crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers, poll, read};
use crossterm::{cursor, execute, terminal};
use ratatui_core::style::Modifier;
use ratatui_core::terminal::Terminal;
use ratatui_core::text::Line;
use ratatui_core::widgets::Widget;
use ratatui_crossterm::CrosstermBackend;
#[cfg(unix)]
use rustix::event::{PollFd, PollFlags, Timespec};

use input::Input;
pub(crate) use scene::{Dashboard, Tone};
use scene::{Scene, draw_line};

/// The number of lines that the Page Up and Page Down keys scroll.
const PAGE_LINES: isize = 10;

/// The number of recent events that are printed after the terminal is restored.
const EVENTS_PRINTED_ON_CLOSE: usize = 40;

/// The live screen. It draws nothing unless stdin and stdout are terminals.
#[derive(Debug)]
pub(crate) struct Screen {
    terminal: Option<Terminal<CrosstermBackend<Stdout>>>,
    scene: Scene,
    input: Input,
    /// The address and name of each node.
    names: Vec<(String, String)>,
    /// The commands that tab completion offers.
    words: &'static [&'static str],
    help: &'static str,
}

impl Screen {
    /// Enters raw mode and the alternate screen, if stdin and stdout are terminals.
    pub(crate) fn open(
        names: Vec<(String, String)>,
        words: &'static [&'static str],
        help: &'static str,
    ) -> io::Result<Self> {
        let is_terminal = io::stdout().is_terminal() && io::stdin().is_terminal();
        let terminal = is_terminal.then(enter_full_screen).transpose()?;
        Ok(Screen { terminal, scene: Scene::default(), input: Input::default(), names, words, help })
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal.is_some()
    }

    /// Restores the terminal and prints the most recent events.
    pub(crate) fn close(&mut self) {
        if self.terminal.take().is_none() {
            return;
        }
        restore_terminal();
        for event in self.scene.recent_events(EVENTS_PRINTED_ON_CLOSE) {
            let _ = writeln!(io::stdout(), "{event}");
        }
    }

    /// Adds an event, with node addresses replaced by names.
    pub(crate) fn add_event(&mut self, tone: Tone, line: String) {
        self.scene.add_event(tone, escape_controls(&replace_addresses(line, &self.names)).into_owned());
    }

    /// Handles pending key presses and returns the lines that they completed. A closed terminal counts as `quit`.
    pub(crate) fn poll_lines(&mut self) -> io::Result<Vec<String>> {
        let mut lines = Vec::new();
        // crossterm reads a closed terminal in an endless loop, so call it only for input from an open one.
        #[cfg(unix)]
        match stdin_events()? {
            events if events.intersects(PollFlags::HUP | PollFlags::ERR) => {
                return Ok(vec!["quit".to_owned()]);
            }
            events if events.is_empty() => return Ok(lines),
            _ => {}
        }
        while poll(Duration::ZERO)? {
            match read()? {
                // Windows also reports key releases.
                Event::Key(key) if key.kind != KeyEventKind::Release => lines.extend(self.handle_key(key)),
                _ => {}
            }
        }
        Ok(lines)
    }

    fn handle_key(&mut self, key: KeyEvent) -> Option<String> {
        let is_shifted = key.modifiers.contains(KeyModifiers::SHIFT);
        match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
            (KeyCode::Char('c' | 'd'), true) => return Some("quit".to_owned()),
            // Ctrl-J is a line feed, which scripts send in place of Enter.
            (KeyCode::Enter, _) | (KeyCode::Char('j'), true) => return Some(self.input.enter()),
            (KeyCode::Up, _) if is_shifted => self.scene.scroll_rows(-1),
            (KeyCode::Down, _) if is_shifted => self.scene.scroll_rows(1),
            (KeyCode::PageUp, _) => self.scene.scroll_events(PAGE_LINES),
            (KeyCode::PageDown, _) => self.scene.scroll_events(-PAGE_LINES),
            (KeyCode::Up, _) => self.input.history_previous(),
            (KeyCode::Down, _) => self.input.history_next(),
            (KeyCode::Tab, _) => self.input.complete(self.words, &self.names),
            _ => self.input.edit(key),
        }
        None
    }

    /// Draws `dashboard`, the events and the prompt.
    pub(crate) fn draw(&mut self, dashboard: &Dashboard) -> io::Result<()> {
        let Some(terminal) = &mut self.terminal else { return Ok(()) };
        terminal.draw(|frame| {
            let mut above = frame.area();
            above.height = above.height.saturating_sub(2);
            self.scene.draw(dashboard, above, frame.buffer_mut());
            let mut below = frame.area().rows().skip(usize::from(above.height));
            if let Some(row) = below.next() {
                draw_line(&Line::styled(self.help, Modifier::DIM), row, frame.buffer_mut());
            }
            if let Some(row) = below.next() {
                let (typed, column) = self.input.visible_text(usize::from(row.width));
                Line::from(typed).render(row, frame.buffer_mut());
                frame.set_cursor_position((column, row.y));
            }
        })?;
        Ok(())
    }
}

/// Returns the state of stdin without waiting. It is `NVAL` where the system cannot poll a terminal.
#[cfg(unix)]
fn stdin_events() -> io::Result<PollFlags> {
    let stdin = io::stdin();
    let mut polled = [PollFd::new(&stdin, PollFlags::IN)];
    rustix::io::retry_on_intr(|| rustix::event::poll(&mut polled, Some(&Timespec::default())))?;
    Ok(polled[0].revents())
}

fn enter_full_screen() -> io::Result<Terminal<CrosstermBackend<Stdout>>> {
    // Restore the terminal on a panic, so that the panic message is readable.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        restore_terminal();
        hook(panic);
    }));
    let taken = terminal::enable_raw_mode().and_then(|()| {
        // Without line wrap, a character that is wider than expected cannot shift the other lines.
        execute!(io::stdout(), terminal::EnterAlternateScreen, terminal::DisableLineWrap)?;
        Terminal::new(CrosstermBackend::new(io::stdout()))
    });
    if taken.is_err() {
        restore_terminal();
    }
    taken
}

/// Restores the terminal. Ignores errors, because the terminal may be gone.
fn restore_terminal() {
    let _ = execute!(io::stdout(), terminal::EnableLineWrap, terminal::LeaveAlternateScreen, cursor::Show);
    let _ = terminal::disable_raw_mode();
}

/// Replaces node addresses in `line` with names. In a table column, pads the name to the width of the address.
fn replace_addresses(line: String, names: &[(String, String)]) -> String {
    names.iter().fold(line, |line, (address, name)| {
        let mut parts = line.split(address.as_str());
        let mut named = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            match part.chars().next() {
                // This is a different address, whose port starts with the same digits.
                Some('0'..='9') => named += address,
                _ if part.starts_with("  ") => named += &format!("{name:<width$}", width = address.len()),
                _ => named += name,
            }
            named += part;
        }
        named
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_replaced_by_names() {
        let names = [("127.0.0.1:1008", "p1"), ("127.0.0.1:10081", "p12")];
        let names = names.map(|(address, name)| (address.to_owned(), name.to_owned()));
        let line = "127.0.0.1:1008  SUSPICION suspect=127.0.0.1:10081 cause=deaf";
        assert_eq!(
            replace_addresses(line.to_owned(), &names),
            "p1              SUSPICION suspect=p12 cause=deaf"
        );
    }
}
