//! Formats the results as Markdown tables, with one column for each round trip or rate.

use std::collections::BTreeSet;

use super::point::{Case, Measurements, Point, Quantity, System};
use super::targets::{exceeds, limit};

pub(super) fn render(all: &Measurements) -> String {
    let systems: BTreeSet<System> = all.keys().map(|point| point.system).collect();
    let titles: Vec<&str> = systems.iter().map(|system| system.title()).collect();
    let mut text = format!("Each cell shows: {}. A bold value misses its target.\n", titles.join(" / "));
    for cases in [&Case::DISTANT[..], &[Case::Site, Case::RealisticSite], &[Case::Entries, Case::Snapshot]] {
        let columns: BTreeSet<_> = all.keys().filter(|it| cases.contains(&it.case)).map(|it| it.at).collect();
        if columns.is_empty() {
            continue;
        }
        let labels: Vec<String> = columns.iter().map(|at| cases[0].label(*at)).collect();
        text += &format!(
            "\n| Case | Quantity | {} |\n|{}\n",
            labels.join(" | "),
            "---|".repeat(labels.len() + 2)
        );
        for &case in cases {
            let mut title = case.title();
            let mut add_row = |name: &str, part: &dyn Fn(Point) -> Option<String>| {
                let cell = |&at| {
                    join(&systems.iter().map(|&system| part(Point { case, at, system })).collect::<Vec<_>>())
                };
                let cells: Vec<String> = columns.iter().map(cell).collect();
                if cells.iter().any(|cell| !cell.is_empty()) {
                    text += &format!("| {} | {name} | {} |\n", std::mem::take(&mut title), cells.join(" | "));
                }
            };
            for &quantity in case.quantities() {
                add_row(&format!("{}, {}", quantity.title(), quantity.unit()), &|point| {
                    value(all, point, quantity)
                });
                add_row("its target", &|point| all.get(&point).and(limit(all, point, quantity)).map(number));
            }
            add_row("live members removed", &|point| {
                let result = all.get(&point)?;
                (result.failure.is_none() || !result.removed.is_empty())
                    .then(|| result.removed.len().to_string())
            });
        }
    }
    text
}

/// Joins the values of the systems. Missing ones are dashes, except at the end.
fn join(parts: &[Option<String>]) -> String {
    let count = parts.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    parts[..count].iter().map(|part| part.as_deref().unwrap_or("-")).collect::<Vec<_>>().join(" / ")
}

fn value(all: &Measurements, point: Point, quantity: Quantity) -> Option<String> {
    let result = all.get(&point)?;
    match result.get(quantity) {
        Some(value) if exceeds(all, result, quantity) => Some(format!("**{}**", number(value))),
        Some(value) => Some(number(value)),
        None if !result.is_staged => Some("not set up".to_owned()),
        None => result.failure.is_some().then(|| "unfinished".to_owned()),
    }
}

/// Formats a value with at most three significant digits and three decimals.
fn number(value: f64) -> String {
    let decimals = [1.0, 10.0, 100.0].into_iter().filter(|bound| value < *bound).count();
    format!("{value:.decimals$}")
}
