//! Screen layout and scrolling: the table at the top and recent events below it.

use std::collections::VecDeque;

use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Modifier, Style};
use ratatui_core::text::Line;
use ratatui_core::widgets::Widget;

/// The maximum number of events kept for scrolling back.
const NOTES_MAX: usize = 1_000;

/// The content above the events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Picture {
    /// A critical message, shown as a red banner.
    pub(crate) alarm: Option<String>,
    /// The lines that are always shown: a summary, then the column headings.
    pub(crate) head: Vec<String>,
    /// The table rows. They scroll if they do not fit.
    pub(crate) rows: Vec<String>,
}

impl Picture {
    /// Returns the whole content as plain text, for output that is not a terminal.
    pub(crate) fn text(&self) -> String {
        let lines = self.alarm.iter().chain(&self.head).chain(&self.rows);
        lines.map(String::as_str).collect::<Vec<_>>().join("\n")
    }
}

/// The recent events, and the scroll positions of the events and the table.
#[derive(Debug, Default)]
pub(super) struct Scene {
    notes: VecDeque<String>,
    /// The number of newest events that are scrolled out of view.
    back: usize,
    /// The number of leading table rows that are scrolled out of view.
    down: usize,
}

impl Scene {
    /// Adds an event. If the user has scrolled back, the visible events stay in place.
    pub(super) fn note(&mut self, line: String) {
        self.notes.push_back(line);
        self.back += usize::from(self.back > 0);
        if self.notes.len() > NOTES_MAX {
            self.notes.pop_front();
        }
    }

    /// Returns up to `most` of the newest events, oldest first.
    pub(super) fn last(&self, most: usize) -> impl Iterator<Item = &String> {
        self.notes.iter().skip(self.notes.len().saturating_sub(most))
    }

    /// Scrolls the table down by `by` rows, or up if `by` is negative.
    pub(super) fn move_rows(&mut self, by: isize) {
        self.down = self.down.saturating_add_signed(by);
    }

    /// Scrolls back by `back` events, or forward if `back` is negative. Without events, scrolls the table instead.
    pub(super) fn move_events(&mut self, back: isize) {
        if self.notes.is_empty() {
            self.move_rows(-back);
        } else {
            self.back = self.back.saturating_add_signed(back);
        }
    }

    /// Draws `picture` and the events into all of `area`.
    pub(super) fn draw(&mut self, picture: &Picture, area: Rect, buffer: &mut Buffer) {
        let mut lines = Vec::new();
        if let Some(alarm) = &picture.alarm {
            let width = usize::from(area.width);
            let style = Style::new().fg(Color::White).bg(Color::Red).add_modifier(Modifier::BOLD);
            lines.extend(["", alarm, ""].map(|text| Line::styled(format!("{text:^width$}"), style)));
        }
        let (columns, above) =
            picture.head.split_last().map_or((None, &[][..]), |(last, all)| (Some(last), all));
        lines.extend(above.iter().map(|line| Line::styled(line.clone(), Modifier::BOLD)));
        lines.extend(columns.map(|line| Line::styled(line.clone(), Modifier::DIM)));
        // If there are events, reserve a third of the screen for them, however many nodes there are.
        let height = usize::from(area.height);
        let most = if self.notes.is_empty() { height } else { 2 * height / 3 };
        lines.extend(self.rows(&picture.rows, most.saturating_sub(lines.len())));
        lines.push(Line::styled(
            if self.back > 0 { "… PageDown for newer events" } else { "" },
            Modifier::DIM,
        ));
        let room = height.saturating_sub(lines.len());
        self.back = self.back.min(self.notes.len().saturating_sub(room));
        let first = self.notes.len().saturating_sub(room + self.back);
        let notes = self.notes.iter().skip(first).take(room);
        lines.extend(notes.map(|note| Line::styled(note.clone(), colour(note))));
        area.rows().zip(lines).for_each(|(row, line)| put(&line, row, buffer));
    }

    /// Returns the rows that fit in `free_lines`. If some do not fit, the last line counts them.
    fn rows(&mut self, rows: &[String], room: usize) -> Vec<Line<'static>> {
        let shown = if rows.len() <= room { rows.len() } else { room.saturating_sub(1) };
        self.down = self.down.min(rows.len() - shown);
        let seen = rows.iter().skip(self.down).take(shown);
        let mut lines: Vec<Line<'static>> = seen.map(|row| Line::styled(row.clone(), colour(row))).collect();
        let hidden = rows.len() - shown;
        if hidden > 0 {
            let keys = if self.notes.is_empty() { "PageDown" } else { "Shift+Up/Down" };
            lines.push(Line::styled(format!("… {hidden} more: {keys}"), Modifier::DIM));
        }
        lines
    }
}

/// Draws `line` in `row`. Marks truncation with an ellipsis, because a truncated port looks like another port.
pub(super) fn put(line: &Line<'_>, row: Rect, buffer: &mut Buffer) {
    if line.width() <= usize::from(row.width) {
        return line.render(row, buffer);
    }
    let Some(room) = row.width.checked_sub(1) else { return };
    line.render(Rect { width: room, ..row }, buffer);
    buffer[(row.x + room, row.y)].set_symbol("…");
}

/// Picks a line's colour: red for deaths and lost quorum, yellow for suspicions and pauses, green for joins.
fn colour(line: &str) -> Color {
    let says = |words: &[&str]| words.iter().any(|word| line.contains(word));
    if says(&["DEAD_", "QUORUM_LOST", " killed ", " exited "]) {
        Color::Red
    } else if says(&["SUSPICION", " paused ", "SEED_LOST"]) {
        Color::Yellow
    } else if says(&[" JOINED "]) {
        Color::Green
    } else {
        Color::Reset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: Rect = Rect { x: 0, y: 0, width: 30, height: 12 };

    fn drawn(scene: &mut Scene, picture: &Picture) -> Vec<String> {
        let mut buffer = Buffer::empty(SIZE);
        scene.draw(picture, SIZE, &mut buffer);
        let row = |y| (0..SIZE.width).map(|x| buffer[(x, y)].symbol()).collect::<String>();
        (0..SIZE.height).map(|y| row(y).trim_end().to_owned()).collect()
    }

    fn picture(rows: usize) -> Picture {
        let rows = (1..=rows).map(|row| format!("p{row}")).collect();
        Picture { alarm: None, head: vec!["all agree".to_owned(), "node".to_owned()], rows }
    }

    #[test]
    fn events_keep_a_third_of_the_screen_and_the_rest_of_the_table_is_a_key_away() {
        let mut scene = Scene::default();
        (1..=9).for_each(|note| scene.note(format!("event {note}")));
        let seen = drawn(&mut scene, &picture(20));
        assert_eq!(seen[..4], ["all agree", "node", "p1", "p2"]);
        assert_eq!(seen[7..], ["… 15 more: Shift+Up/Down", "", "event 7", "event 8", "event 9"]);
        scene.move_rows(100);
        assert_eq!(drawn(&mut scene, &picture(20))[2..7], ["p16", "p17", "p18", "p19", "p20"]);
    }

    #[test]
    fn who_reads_what_was_before_goes_on_reading_it() {
        let mut scene = Scene::default();
        (1..=20).for_each(|note| scene.note(format!("event {note}")));
        scene.move_events(10);
        let before = drawn(&mut scene, &picture(1));
        assert_eq!(before[3..5], ["… PageDown for newer events", "event 3"]);
        scene.note("event 21".to_owned());
        assert_eq!(drawn(&mut scene, &picture(1)), before);
        scene.move_events(-100);
        assert_eq!(drawn(&mut scene, &picture(1))[11], "event 21");
    }

    #[test]
    fn an_alarm_stands_above_all_and_what_is_too_long_says_so() {
        let alarm = Some("NO QUORUM".to_owned());
        let wide = "東京".repeat(20);
        let seen = drawn(&mut Scene::default(), &Picture { alarm, rows: vec![wide], ..picture(0) });
        assert_eq!(seen[..2], ["", "          NO QUORUM"]);
        assert!(seen[5].ends_with('…'), "{}", seen[5]);
    }
}
