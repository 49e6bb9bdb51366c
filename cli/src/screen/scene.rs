//! What stands where: the table above, the last events beneath.

use std::collections::VecDeque;

use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Modifier, Style};
use ratatui_core::text::Line;
use ratatui_core::widgets::Widget;

/// Events that are kept, for who reads what was before.
const NOTES_MAX: usize = 1_000;

/// What stands above the events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Picture {
    /// What nobody may overlook.
    pub(crate) alarm: Option<String>,
    /// Always there: how it is altogether, and the names of the columns last.
    pub(crate) head: Vec<String>,
    /// Shown as far as there is room.
    pub(crate) rows: Vec<String>,
}

impl Picture {
    /// All of it, where nobody watches.
    pub(crate) fn text(&self) -> String {
        let lines = self.alarm.iter().chain(&self.head).chain(&self.rows);
        lines.map(String::as_str).collect::<Vec<_>>().join("\n")
    }
}

/// The events, and how far somebody has gone back in what does not fit.
#[derive(Debug, Default)]
pub(super) struct Scene {
    notes: VecDeque<String>,
    /// How many of the last events are not shown.
    back: usize,
    /// How many of the first rows are not shown.
    down: usize,
}

impl Scene {
    /// One more event. Who reads what was before goes on reading it.
    pub(super) fn note(&mut self, line: String) {
        self.notes.push_back(line);
        self.back += usize::from(self.back > 0);
        if self.notes.len() > NOTES_MAX {
            self.notes.pop_front();
        }
    }

    /// The last events, the newest at the end.
    pub(super) fn last(&self, most: usize) -> impl Iterator<Item = &String> {
        self.notes.iter().skip(self.notes.len().saturating_sub(most))
    }

    /// Goes so many rows down in the table, or up.
    pub(super) fn move_rows(&mut self, by: isize) {
        self.down = self.down.saturating_add_signed(by);
    }

    /// Goes so many events back, or forth. Where there are none, in the table.
    pub(super) fn move_events(&mut self, back: isize) {
        match self.notes.is_empty() {
            true => self.move_rows(-back),
            false => self.back = self.back.saturating_add_signed(back),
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
        // Where things happen a third of the screen is for them, however many nodes there are.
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

    /// The rows for which there is room, and where in the table they are if that is not all of it.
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

/// Writes a line into a row. What does not fit ends with a sign of that: half a port would pass for another one.
pub(super) fn put(line: &Line<'_>, row: Rect, buffer: &mut Buffer) {
    if line.width() <= usize::from(row.width) {
        return line.render(row, buffer);
    }
    let Some(room) = row.width.checked_sub(1) else { return };
    line.render(Rect { width: room, ..row }, buffer);
    buffer[(row.x + room, row.y)].set_symbol("…");
}

/// What peers suspect is yellow, what seeds decide of it is red.
fn colour(line: &str) -> Color {
    let says = |words: &[&str]| words.iter().any(|word| line.contains(word));
    match () {
        () if says(&["DEAD_", "QUORUM_LOST", " killed ", " exited "]) => Color::Red,
        () if says(&["SUSPICION", " paused ", "SEED_LOST"]) => Color::Yellow,
        () if says(&[" JOINED "]) => Color::Green,
        () => Color::Reset,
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
