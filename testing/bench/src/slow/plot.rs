//! Draws the sweeps as SVG. A point that failed is a cross in a band above its panel, so it cannot pass for a gap.

use std::collections::BTreeSet;

use clap::ValueEnum;

use super::point::{Case, Measurement, Measurements, Quantity, System};
use super::targets::limit;

/// The width and height of a panel with its labels, and the height of the legend, in pixels.
const PANEL: (usize, usize) = (310, 250);
const LEGEND: usize = 34;

/// The edges of a panel's axes, and the middle of its band for failures.
const LEFT: f64 = 56.0;
const RIGHT: f64 = 288.0;
const TOP: f64 = 60.0;
const BOTTOM: f64 = 205.0;
const BAND: f64 = 40.0;

/// The number of panels in a row.
const COLUMNS: usize = 3;

/// The lowest value on an axis. A logarithmic axis cannot show zero.
const VALUE_MIN: f64 = 0.001;

/// Returns the file name and the text of each plot.
pub(super) fn render(all: &Measurements) -> [(&'static str, String); 2] {
    let distant: Vec<_> =
        Case::DISTANT.iter().flat_map(|&case| case.quantities().iter().map(move |&it| (case, it))).collect();
    let narrow = [
        (Case::Site, Quantity::Start),
        (Case::RealisticSite, Quantity::Start),
        (Case::Site, Quantity::Return),
        (Case::Site, Quantity::ReturnReceived),
        (Case::Entries, Quantity::CatchUp),
        (Case::Snapshot, Quantity::CatchUp),
    ];
    [("slow-delay.svg", figure(all, &distant)), ("slow-bandwidth.svg", figure(all, &narrow))]
}

fn figure(all: &Measurements, panels: &[(Case, Quantity)]) -> String {
    let panels: Vec<String> =
        panels.iter().filter_map(|&(case, quantity)| panel(all, case, quantity)).collect();
    let (width, height) = (COLUMNS * PANEL.0, LEGEND + panels.len().div_ceil(COLUMNS) * PANEL.1);
    let mut svg = vec![
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}'>"
        ),
        "<style>text { font: 11px sans-serif } .title text { font-weight: bold }</style>".to_owned(),
        "<rect width='100%' height='100%' fill='white'/>".to_owned(),
    ];
    for (&system, x) in System::value_variants().iter().zip([LEFT, 150.0, 360.0]) {
        svg.extend([marker(system, (x, 18.0)), text((x + 10.0, 22.0), "start", system.title())]);
    }
    svg.extend([line(&[(440.0, 18.0), (466.0, 18.0)], "gray", true), text((472.0, 22.0), "start", "target")]);
    svg.extend([
        cross((550.0, 18.0), "gray"),
        text((560.0, 22.0), "start", "did not finish, or removed a live member"),
    ]);
    for (index, panel) in panels.iter().enumerate() {
        let (x, y) = (index % COLUMNS * PANEL.0, LEGEND + index / COLUMNS * PANEL.1);
        svg.push(format!("<g transform='translate({x} {y})'>\n{panel}\n</g>"));
    }
    svg.join("\n") + "\n</svg>\n"
}

/// Draws one quantity of one case, unless the case has no results. Only an axis of round trips is linear.
fn panel(all: &Measurements, case: Case, quantity: Quantity) -> Option<String> {
    let of_case = all.values().filter(|it| it.point.case == case);
    let results: Vec<(u32, &Measurement)> = of_case.filter_map(|it| Some((it.point.at?, it))).collect();
    let ticks: BTreeSet<u32> = results.iter().map(|(at, _)| *at).collect();
    let position = |at: u32| if case.is_distant() { f64::from(at) } else { f64::from(at).ln() };
    let (first, last) = (position(*ticks.first()?), position(*ticks.last()?));
    let x = |at: u32| {
        LEFT + (RIGHT - LEFT) * if last > first { (position(at) - first) / (last - first) } else { 0.5 }
    };
    let exponent = |value: f64| value.max(VALUE_MIN).log10();
    let values =
        results.iter().flat_map(|(_, it)| [it.get(quantity), limit(all, it.point, quantity)]).flatten();
    let decades: BTreeSet<i32> = values.map(|value| exponent(value).floor() as i32).collect();
    let (low, high) = (*decades.first().unwrap_or(&0), decades.last().unwrap_or(&0) + 1);
    let y = |value: f64| BOTTOM - (BOTTOM - TOP) * (exponent(value) - f64::from(low)) / f64::from(high - low);

    let middle = (LEFT + RIGHT) / 2.0;
    let title = format!("{}: {}, {}", case.title(), quantity.title(), quantity.unit());
    let (axis, divisor) = if case.is_distant() { ("round trip, ms", 1.0) } else { ("rate, Mbit/s", 1e3) };
    let mut svg = vec![
        format!("<g class='title'>{}</g>", text((middle, 20.0), "middle", &title)),
        format!("<path d='M{} {BAND}H{}' stroke='#fbe9e7' stroke-width='18'/>", LEFT - 12.0, RIGHT + 12.0),
        text((LEFT - 15.0, BAND + 4.0), "end", "failed"),
        text((middle, BOTTOM + 32.0), "middle", axis),
    ];
    for value in (low..=high).map(|decade| 10_f64.powi(decade)) {
        svg.push(line(&[(LEFT, y(value)), (RIGHT, y(value))], "#ddd", false));
        svg.push(text((LEFT - 8.0, y(value) + 4.0), "end", &value.to_string()));
    }
    for &at in &ticks {
        svg.push(line(&[(x(at), TOP), (x(at), BOTTOM)], "#eee", false));
        svg.push(text((x(at), BOTTOM + 16.0), "middle", &(f64::from(at) / divisor).to_string()));
    }
    // The shift keeps the crosses of different systems apart.
    for (&system, shift) in System::value_variants().iter().zip([-7.0, 0.0, 7.0]).rev() {
        let (mut curve, mut target) = (Vec::new(), Vec::new());
        for &(at, result) in results.iter().filter(|(_, it)| it.point.system == system) {
            let (measured, failed) =
                (result.get(quantity).map(|value| (x(at), y(value))), (x(at) + shift, BAND));
            curve.push(measured.unwrap_or(failed));
            target.extend(limit(all, result.point, quantity).map(|value| (x(at), y(value))));
            svg.extend(measured.map(|place| marker(system, place)));
            if result.failure.is_some() || !result.removed.is_empty() {
                svg.push(cross(failed, colour(system)));
            }
        }
        svg.extend([line(&target, "gray", true), line(&curve, colour(system), false)]);
    }
    Some(svg.join("\n"))
}

fn colour(system: System) -> &'static str {
    match system {
        System::Coterie => "#0072b2",
        System::CoterieSecure => "#009e73",
        System::Consul => "#d55e00",
    }
}

/// Draws a system's marker. The shapes differ, so that equal values stay visible.
fn marker(system: System, (x, y): (f64, f64)) -> String {
    let (shape, fill) = match system {
        System::Coterie => ("m-3 0l3 -3l3 3l-3 3z", colour(system)),
        System::CoterieSecure => ("m-4 -4h8v8h-8z", "none"),
        System::Consul => ("m-4 3h8l-4 -7z", colour(system)),
    };
    format!("<path d='M{x:.1} {y:.1}{shape}' fill='{fill}' stroke='{}'/>", colour(system))
}

fn cross((x, y): (f64, f64), colour: &str) -> String {
    format!(
        "<path class='failed' d='M{x:.1} {y:.1}m-4 -4l8 8m0 -8l-8 8' stroke='{colour}' stroke-width='2'/>"
    )
}

fn line(points: &[(f64, f64)], colour: &str, is_dashed: bool) -> String {
    let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    let dashes = if is_dashed { " stroke-dasharray='5 3'" } else { "" };
    format!(
        "<polyline points='{}' fill='none' stroke='{colour}' stroke-width='1.3'{dashes}/>",
        points.join(" ")
    )
}

fn text((x, y): (f64, f64), anchor: &str, content: &str) -> String {
    format!("<text x='{x:.1}' y='{y:.1}' text-anchor='{anchor}'>{content}</text>")
}
