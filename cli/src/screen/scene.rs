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

/// The kind of news in a line, which selects its colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tone {
    #[default]
    Plain,
    /// A death, or the loss of the quorum.
    Bad,
    /// A suspicion or a pause.
    Warning,
    /// A join or a takeover.
    Good,
}

impl Tone {
    /// Returns the tone of the log event with this name.
    pub(crate) fn of_event(name: &str) -> Self {
        match name {
            _ if name.starts_with("DEAD_") => Tone::Bad,
            "QUORUM_LOST" => Tone::Bad,
            "SUSPICION" | "SEED_LOST" => Tone::Warning,
            "JOINED" => Tone::Good,
            _ => Tone::Plain,
        }
    }

    fn paint(self, text: &str) -> Line<'static> {
        let colour = match self {
            Tone::Plain => Color::Reset,
            Tone::Bad => Color::Red,
            Tone::Warning => Color::Yellow,
            Tone::Good => Color::Green,
        };
        Line::styled(text.to_owned(), colour)
    }
}

/// The top part of the screen: an alarm, a summary and a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dashboard {
    /// A critical message, shown as a red banner.
    pub(crate) alarm: Option<String>,
    /// The lines that are always shown: a summary, then the column headings.
    pub(crate) head: Vec<String>,
    /// The table rows. They scroll if they do not fit.
    pub(crate) rows: Vec<(Tone, String)>,
}

impl Dashboard {
    /// Returns the whole content as plain text, for output that is not a terminal.
    pub(crate) fn text(&self) -> String {
        let lines = self.alarm.iter().chain(&self.head).chain(self.rows.iter().map(|(_, row)| row));
        lines.map(String::as_str).collect::<Vec<_>>().join("\n")
    }
}

/// The recent events, and the scroll positions of the events and the table.
#[derive(Debug, Default)]
pub(super) struct Scene {
    events: VecDeque<(Tone, String)>,
    /// The number of newest events that are scrolled out of view.
    event_scroll: usize,
    /// The number of leading table rows that are scrolled out of view.
    row_scroll: usize,
}

impl Scene {
    /// Adds an event. If the user has scrolled back, the visible events stay in place.
    pub(super) fn add_event(&mut self, tone: Tone, line: String) {
        self.events.push_back((tone, line));
        self.event_scroll += usize::from(self.event_scroll > 0);
        if self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
    }

    /// Returns up to `most` of the newest events, oldest first.
    pub(super) fn recent_events(&self, most: usize) -> impl Iterator<Item = &String> {
        self.events.iter().skip(self.events.len().saturating_sub(most)).map(|(_, line)| line)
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
        lines.extend(events.map(|(tone, event)| tone.paint(event)));
        area.rows().zip(lines).for_each(|(row, line)| draw_line(&line, row, buffer));
    }

    /// Returns the rows that fit in `free_lines`. If some do not fit, the last line counts them.
    fn visible_rows(&mut self, rows: &[(Tone, String)], free_lines: usize) -> Vec<Line<'static>> {
        let shown = if rows.len() <= free_lines { rows.len() } else { free_lines.saturating_sub(1) };
        let hidden = rows.len() - shown;
        self.row_scroll = self.row_scroll.min(hidden);
        let seen = rows.iter().skip(self.row_scroll).take(shown);
        let mut lines: Vec<Line<'static>> = seen.map(|(tone, row)| tone.paint(row)).collect();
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
        let rows = (1..=rows).map(|row| (Tone::Plain, format!("p{row}"))).collect();
        Dashboard { alarm: None, head: vec!["all agree".to_owned(), "node".to_owned()], rows }
    }

    #[test]
    fn marks_in_any_part_of_a_dashboard_stay_text() {
        let text = || "a\u{202e}b\u{2028}".to_owned();
        let dashboard =
            Dashboard { alarm: Some(text()), head: vec![text(), text()], rows: vec![(Tone::Plain, text())] };
        let seen = drawn(&mut Scene::default(), &dashboard);
        assert_eq!(seen.iter().filter(|line| line.contains(r"a\u202eb\u2028")).count(), 4, "{seen:?}");
    }

    #[test]
    fn long_table_scrolls_and_leaves_space_for_events() {
        let mut scene = Scene::default();
        (1..=9).for_each(|event| scene.add_event(Tone::Plain, format!("event {event}")));
        let seen = drawn(&mut scene, &dashboard(20));
        assert_eq!(seen[..4], ["all agree", "node", "p1", "p2"]);
        assert_eq!(seen[7..], ["… 15 more: Shift+Up/Down", "", "event 7", "event 8", "event 9"]);
        scene.scroll_rows(100);
        assert_eq!(drawn(&mut scene, &dashboard(20))[2..7], ["p16", "p17", "p18", "p19", "p20"]);
    }

    #[test]
    fn new_event_keeps_the_scroll_position() {
        let mut scene = Scene::default();
        (1..=20).for_each(|event| scene.add_event(Tone::Plain, format!("event {event}")));
        scene.scroll_events(10);
        let before = drawn(&mut scene, &dashboard(1));
        assert_eq!(before[3..5], ["… PageDown for newer events", "event 3"]);
        scene.add_event(Tone::Plain, "event 21".to_owned());
        assert_eq!(drawn(&mut scene, &dashboard(1)), before);
        scene.scroll_events(-100);
        assert_eq!(drawn(&mut scene, &dashboard(1))[11], "event 21");
    }

    #[test]
    fn alarm_comes_first_and_long_rows_truncate() {
        let alarm = Some("NO QUORUM".to_owned());
        let wide = "東京".repeat(20);
        let seen = drawn(
            &mut Scene::default(),
            &Dashboard { alarm, rows: vec![(Tone::Plain, wide)], ..dashboard(0) },
        );
        assert_eq!(seen[..2], ["", "          NO QUORUM"]);
        assert!(seen[5].ends_with('…'), "{}", seen[5]);
    }
}
