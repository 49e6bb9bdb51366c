//! Screen layout and scrolling: the table at the top and recent events below it.

use std::collections::VecDeque;

use coterie_common::base::log_event::escape_controls;
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Modifier, Style};
use ratatui_core::text::Line;
use ratatui_core::widgets::Widget;

/// The maximum number of events kept for scrolling back.
const EVENTS_MAX: usize = 1_000;

/// The top part of the screen: an alarm, a summary and a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dashboard {
    /// A critical message, shown as a red banner.
    pub(crate) alarm: Option<String>,
    /// The lines that are always shown: a summary, then the column headings.
    pub(crate) head: Vec<String>,
    /// The table rows. They scroll if they do not fit.
    pub(crate) rows: Vec<String>,
}

impl Dashboard {
    /// Returns the whole content as plain text, for output that is not a terminal.
    pub(crate) fn text(&self) -> String {
        let lines = self.alarm.iter().chain(&self.head).chain(&self.rows);
        lines.map(String::as_str).collect::<Vec<_>>().join("\n")
    }
}

/// The recent events, and the scroll positions of the events and the table.
#[derive(Debug, Default)]
pub(super) struct Scene {
    events: VecDeque<String>,
    /// The number of newest events that are scrolled out of view.
    event_scroll: usize,
    /// The number of leading table rows that are scrolled out of view.
    row_scroll: usize,
}

impl Scene {
    /// Adds an event. If the user has scrolled back, the visible events stay in place.
    pub(super) fn add_event(&mut self, line: String) {
        self.events.push_back(line);
        self.event_scroll += usize::from(self.event_scroll > 0);
        if self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
    }

    /// Returns up to `most` of the newest events, oldest first.
    pub(super) fn recent_events(&self, most: usize) -> impl Iterator<Item = &String> {
        self.events.iter().skip(self.events.len().saturating_sub(most))
    }

    /// Scrolls the table down by `by` rows, or up if `by` is negative.
    pub(super) fn scroll_rows(&mut self, by: isize) {
        self.row_scroll = self.row_scroll.saturating_add_signed(by);
    }

    /// Scrolls back by `back` events, or forward if `back` is negative. Without events, scrolls the table instead.
    pub(super) fn scroll_events(&mut self, back: isize) {
        if self.events.is_empty() {
            self.scroll_rows(-back);
        } else {
            self.event_scroll = self.event_scroll.saturating_add_signed(back);
        }
    }

    /// Draws `dashboard` and the events into all of `area`.
    pub(super) fn draw(&mut self, dashboard: &Dashboard, area: Rect, buffer: &mut Buffer) {
        let mut lines = Vec::new();
        if let Some(alarm) = &dashboard.alarm {
            let width = usize::from(area.width);
            let style = Style::new().fg(Color::White).bg(Color::Red).add_modifier(Modifier::BOLD);
            lines.extend(["", alarm, ""].map(|text| Line::styled(format!("{text:^width$}"), style)));
        }
        if let Some((columns, above)) = dashboard.head.split_last() {
            lines.extend(above.iter().map(|line| Line::styled(line.clone(), Modifier::BOLD)));
            lines.push(Line::styled(columns.clone(), Modifier::DIM));
        }
        // If there are events, reserve a third of the screen for them, however many nodes there are.
        let height = usize::from(area.height);
        let most = if self.events.is_empty() { height } else { 2 * height / 3 };
        lines.extend(self.visible_rows(&dashboard.rows, most.saturating_sub(lines.len())));
        lines.push(Line::styled(
            if self.event_scroll > 0 { "… PageDown for newer events" } else { "" },
            Modifier::DIM,
        ));
        let free_lines = height.saturating_sub(lines.len());
        self.event_scroll = self.event_scroll.min(self.events.len().saturating_sub(free_lines));
        let first = self.events.len().saturating_sub(free_lines + self.event_scroll);
        let events = self.events.iter().skip(first).take(free_lines);
        lines.extend(events.map(|event| Line::styled(event.clone(), colour(event))));
        area.rows().zip(lines).for_each(|(row, line)| draw_line(&line, row, buffer));
    }

    /// Returns the rows that fit in `free_lines`. If some do not fit, the last line counts them.
    fn visible_rows(&mut self, rows: &[String], free_lines: usize) -> Vec<Line<'static>> {
        let shown = if rows.len() <= free_lines { rows.len() } else { free_lines.saturating_sub(1) };
        let hidden = rows.len() - shown;
        self.row_scroll = self.row_scroll.min(hidden);
        let seen = rows.iter().skip(self.row_scroll).take(shown);
        let mut lines: Vec<Line<'static>> = seen.map(|row| Line::styled(row.clone(), colour(row))).collect();
        if hidden > 0 {
            let keys = if self.events.is_empty() { "PageDown" } else { "Shift+Up/Down" };
            lines.push(Line::styled(format!("… {hidden} more: {keys}"), Modifier::DIM));
        }
        lines
    }
}

/// Draws `line` in `row`. Marks truncation with an ellipsis, because a truncated port looks like another port.
///
/// Every text on the screen passes through here. ratatui drops control characters, but not the marks that reorder text.
pub(super) fn draw_line(line: &Line<'_>, row: Rect, buffer: &mut Buffer) {
    let line = Line::styled(escape_controls(&line.to_string()).into_owned(), line.style);
    if line.width() <= usize::from(row.width) {
        return line.render(row, buffer);
    }
    let Some(width) = row.width.checked_sub(1) else { return };
    line.render(Rect { width, ..row }, buffer);
    buffer[(row.x + width, row.y)].set_symbol("…");
}

/// Picks a line's colour: red for deaths and lost quorum, yellow for suspicions and pauses, green for joins
/// and takeovers.
fn colour(line: &str) -> Color {
    let contains_any = |words: &[&str]| words.iter().any(|word| line.contains(word));
    if contains_any(&["DEAD_", "QUORUM_LOST", " killed ", " exited "]) {
        Color::Red
    } else if contains_any(&["SUSPICION", " paused ", "SEED_LOST"]) {
        Color::Yellow
    } else if contains_any(&[" JOINED ", ", leads ", " took over ", " moved from "]) {
        Color::Green
    } else {
        Color::Reset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: Rect = Rect { x: 0, y: 0, width: 30, height: 12 };

    fn drawn(scene: &mut Scene, dashboard: &Dashboard) -> Vec<String> {
        let mut buffer = Buffer::empty(SIZE);
        scene.draw(dashboard, SIZE, &mut buffer);
        let row = |y| (0..SIZE.width).map(|x| buffer[(x, y)].symbol()).collect::<String>();
        (0..SIZE.height).map(|y| row(y).trim_end().to_owned()).collect()
    }

    fn dashboard(rows: usize) -> Dashboard {
        let rows = (1..=rows).map(|row| format!("p{row}")).collect();
        Dashboard { alarm: None, head: vec!["all agree".to_owned(), "node".to_owned()], rows }
    }

    #[test]
    fn marks_in_any_part_of_a_dashboard_stay_text() {
        let text = || "a\u{202e}b\u{2028}".to_owned();
        let dashboard = Dashboard { alarm: Some(text()), head: vec![text(), text()], rows: vec![text()] };
        let seen = drawn(&mut Scene::default(), &dashboard);
        assert_eq!(seen.iter().filter(|line| line.contains(r"a\u202eb\u2028")).count(), 4, "{seen:?}");
    }

    #[test]
    fn long_table_scrolls_and_leaves_space_for_events() {
        let mut scene = Scene::default();
        (1..=9).for_each(|event| scene.add_event(format!("event {event}")));
        let seen = drawn(&mut scene, &dashboard(20));
        assert_eq!(seen[..4], ["all agree", "node", "p1", "p2"]);
        assert_eq!(seen[7..], ["… 15 more: Shift+Up/Down", "", "event 7", "event 8", "event 9"]);
        scene.scroll_rows(100);
        assert_eq!(drawn(&mut scene, &dashboard(20))[2..7], ["p16", "p17", "p18", "p19", "p20"]);
    }

    #[test]
    fn new_event_keeps_the_scroll_position() {
        let mut scene = Scene::default();
        (1..=20).for_each(|event| scene.add_event(format!("event {event}")));
        scene.scroll_events(10);
        let before = drawn(&mut scene, &dashboard(1));
        assert_eq!(before[3..5], ["… PageDown for newer events", "event 3"]);
        scene.add_event("event 21".to_owned());
        assert_eq!(drawn(&mut scene, &dashboard(1)), before);
        scene.scroll_events(-100);
        assert_eq!(drawn(&mut scene, &dashboard(1))[11], "event 21");
    }

    #[test]
    fn alarm_comes_first_and_long_rows_truncate() {
        let alarm = Some("NO QUORUM".to_owned());
        let wide = "東京".repeat(20);
        let seen = drawn(&mut Scene::default(), &Dashboard { alarm, rows: vec![wide], ..dashboard(0) });
        assert_eq!(seen[..2], ["", "          NO QUORUM"]);
        assert!(seen[5].ends_with('…'), "{}", seen[5]);
    }
}
