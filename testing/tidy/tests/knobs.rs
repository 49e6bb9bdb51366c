//! The table of knobs in `docs/internals/knobs.md`, generated from the code.

use std::collections::BTreeSet;
use std::fmt;

use super::generated::check_generated;
use super::sources::{before_tests, read, relative_path, root, sources_of};

/// The directories that define knobs.
const KNOB_DIRECTORIES: [&str; 3] = ["common/src", "peer/src/core", "seed/src/core"];

/// A knob's value, parsed from the source code.
#[derive(Clone, Debug, PartialEq)]
enum KnobValue {
    Time(f64),
    Count(f64),
    Several(Vec<KnobValue>),
}

impl KnobValue {
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let within = |begin: &str| text.strip_circumfix(begin, ')').map(str::trim);
        if let Some(count) = within("Duration::from_secs(") {
            return Some(KnobValue::Time(number(count)? * 1_000.0));
        }
        if let Some(count) = within("Duration::from_millis(") {
            return Some(KnobValue::Time(number(count)?));
        }
        if let Some(count) = within("Duration::from_micros(") {
            return Some(KnobValue::Time(number(count)? / 1_000.0));
        }
        if text == "DEFAULT" {
            // The default of `--failure-timeout`.
            let text = read(&root().join("common/src/detection/timeouts.rs"));
            let value = text.split("pub const DEFAULT: Duration = ").nth(1)?.split(';').next()?.to_owned();
            return KnobValue::parse(&value);
        }
        if let Some(fields) = text.split_once('{').and_then(|(_, rest)| rest.strip_suffix('}')) {
            let values = fields.split(',').filter_map(|field| field.split_once(':'));
            return Some(KnobValue::Several(
                values.map(|(_, value)| KnobValue::parse(value)).collect::<Option<_>>()?,
            ));
        }
        if let Some(parts) = within("(") {
            return Some(KnobValue::Several(parts.split(", ").map(KnobValue::parse).collect::<Option<_>>()?));
        }
        number(text).map(KnobValue::Count)
    }

    fn scaled(&self, factor: f64) -> Self {
        match self {
            KnobValue::Time(millis) => KnobValue::Time(millis * factor),
            KnobValue::Count(count) => KnobValue::Count((count * factor).floor().max(1.0)),
            KnobValue::Several(all) => KnobValue::Several(all.iter().map(|it| it.scaled(factor)).collect()),
        }
    }
}

fn number(text: &str) -> Option<f64> {
    let plain = text.replace('_', "");
    match plain.split_once("<<") {
        Some((base, shift)) => {
            Some(base.trim().parse::<f64>().ok()? * 2_f64.powi(shift.trim().parse().ok()?))
        }
        None => plain.trim().parse().ok(),
    }
}

impl fmt::Display for KnobValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KnobValue::Time(millis) if *millis >= 1_000.0 => write!(f, "{} s", millis / 1_000.0),
            KnobValue::Time(millis) => write!(f, "{millis} ms"),
            KnobValue::Count(count) => write!(f, "{count}"),
            KnobValue::Several(all) => {
                let texts: Vec<String> = all.iter().map(ToString::to_string).collect();
                write!(f, "{}", texts.join(", "))
            }
        }
    }
}

/// Returns the name and the table row of each knob in a file.
fn knobs_of(path: &std::path::Path) -> Vec<(String, String)> {
    let text = before_tests(path).join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
    let mut rows = Vec::new();
    for declared in text.split("Knob::new( ").flat_map(|part| part.split("Knob::new(")).skip(1) {
        let statement = declared.split(';').next().unwrap_or_default();
        let (call, min) = match statement.split_once(".at_least(") {
            Some((call, min)) => (call, min.strip_suffix(')').and_then(KnobValue::parse)),
            None => (statement, None),
        };
        let Some((name, default)) = call.trim().trim_end_matches(',').split_once(',') else { continue };
        let default = default.trim().strip_suffix(')').unwrap_or(default).trim().trim_end_matches(',');
        let name = name.trim().trim_matches('"').to_owned();
        let Some(amount) = KnobValue::parse(default) else {
            panic!("{name} in {}: {default}", relative_path(path))
        };
        let min = min.unwrap_or_else(|| amount.scaled(0.25));
        let max = amount.scaled(4.0);
        assert!(text.contains(&format!("const {name}: Knob<")), "the knob {name} differs from its constant");
        let module = relative_path(path).replace("/src/", "/").replace(".rs", "");
        let row = format!("| {name} | `{module}` | {amount} | {min} to {max} |\n");
        rows.push((name, row));
    }
    rows
}

/// Asserts that the simulator draws a factor for exactly these knobs.
fn assert_simulator_lists(names: &BTreeSet<&String>) {
    let path = "testing/simulator/src/plan/knobs/names.rs";
    let text = read(&root().join(path));
    let (pairs, later) = text.split_once("const LATER").unwrap();
    let listed = pairs.split('"').skip(1).step_by(4).chain(later.split('"').skip(1).step_by(2));
    let (listed, names): (BTreeSet<&str>, _) =
        (listed.collect(), names.iter().map(|it| it.as_str()).collect());
    let differences: Vec<_> = listed.symmetric_difference(&names).collect();
    assert!(differences.is_empty(), "add these knobs to {path}, or remove them from it: {differences:?}");
}

#[test]
fn knob_table_is_current() {
    let mut knobs = Vec::new();
    for path in sources_of(&KNOB_DIRECTORIES).iter().filter(|path| !path.ends_with("knob.rs")) {
        knobs.extend(knobs_of(path));
    }
    let names: BTreeSet<&String> = knobs.iter().map(|(name, _)| name).collect();
    assert_eq!(names.len(), knobs.len(), "two knobs with one name would get the same random value");
    assert!(knobs.len() > 80, "only {} knobs", knobs.len());
    let forced = read(&root().join("testing/simulator/src/plan/injected_bug.rs"));
    let forced =
        forced.split("forced_knobs(self)").nth(1).unwrap().split("_ => &[]").next().unwrap().to_owned();
    for name in forced.split('"').skip(1).step_by(2) {
        assert!(
            names.iter().any(|known| *known == name),
            "an injected bug forces {name}, which is not a knob"
        );
    }
    assert_simulator_lists(&names);
    let head = "| Constant | Module | Default | Simulated range |\n|---|---|---|---|\n";
    let table: String = [head.to_owned()].into_iter().chain(knobs.into_iter().map(|(_, row)| row)).collect();
    check_generated("docs/internals/knobs.md", &table);
}
