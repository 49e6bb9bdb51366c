//! `coterie members`: lists the members as a table, JSON or CSV.

use clap::{Args, ValueEnum};
use coterie_common::base::log_event::{Value, quoted};
use coterie_common::health::wording::mark;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::wire::message::Roster;
use coterie_common::{Member, MemberId, Tags, format_tags};
use coterie_integrations::{BuildJson, DrainJson, MemberJson, NodeBuild};
use coterie_peer::tokio_shell::parse_tag;
use serde::Serialize;

use crate::seed_client::{AnySeed, print, staleness_warning};
use crate::snapshot::{Snapshot, observe};
use crate::versions::{describe, survey_all};

/// Command-line options of `coterie members`.
#[derive(Args, Debug)]
pub struct MembersArgs {
    #[command(flatten)]
    seed: AnySeed,
    /// Confirm with the leader that the list includes every change committed so far; needs a quorum
    #[arg(long, help_heading = "Connection")]
    linearizable: bool,
    /// List only members with this tag, such as role=cache; repeat it to require several tags
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = parse_tag, help_heading = "Output")]
    tags: Vec<(String, String)>,
    /// Also show each member's supported versions and release; queries every seed
    ///
    /// In place of a value, `json` marks a member that uses the JSON protocol, and `unknown` a member on which
    /// no seed reports.
    #[arg(long, help_heading = "Output")]
    versions: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table", help_heading = "Output")]
    format: MembersFormat,
}

/// Output formats of `coterie members`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum MembersFormat {
    /// A summary line, then one line per member
    Table,
    /// The epoch and the members, with the keys of `/v1/view` in the HTTP API plus `degree` and any `lease_ms`, `pause_tolerance_ms` or `drain`
    Json,
    /// A header row, then one row per member; tags are space-separated key=value pairs
    Csv,
}

#[derive(Serialize)]
struct MemberWithDegree<'a> {
    #[serde(flatten)]
    member: MemberJson<'a>,
    degree: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_tolerance_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drain: Option<DrainJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    build: Option<BuildJson>,
}

/// The CSV columns that `--versions` appends.
const BUILD_COLUMNS: [&str; 4] = ["build", "release", "min_version", "max_version"];

/// The characters with which a formula starts in a spreadsheet.
pub(crate) const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];

/// Formats `rows` as CSV, without a final line break.
pub(crate) fn csv_text(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Result<String, Failure> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(head).map_err(Failure::running)?;
    for row in rows {
        writer.write_record(row).map_err(Failure::running)?;
    }
    let bytes = writer.into_inner().map_err(Failure::running)?;
    Ok(String::from_utf8_lossy(&bytes).trim_suffix('\n').to_owned())
}

/// Returns the values of [`BUILD_COLUMNS`].
fn build_cells(build: &NodeBuild) -> [String; 4] {
    let [min, max] = build.versions().map_or_default(|range| [range.min, range.max].map(|it| it.to_string()));
    let release = build.release().unwrap_or_default();
    let text_mark = if release.starts_with(FORMULA_STARTS) { "'" } else { "" };
    [build.kind().to_string(), format!("{text_mark}{release}"), min, max]
}

/// Formats tags as in the table, as one CSV cell that no spreadsheet takes for a formula.
pub(crate) fn tags_cell(tags: &Tags) -> String {
    let word = |text: &str, is_key: bool| {
        // In many locales, a spreadsheet starts a new cell at a semicolon.
        let hides_formula = text
            .split(';')
            .skip(1)
            .any(|rest| is_key || rest.trim_start_matches([' ', '"']).starts_with(FORMULA_STARTS));
        if hides_formula || (is_key && (text.starts_with(FORMULA_STARTS) || text.contains('='))) {
            quoted(text).replace(';', "\\u003b")
        } else {
            Value::from(text).to_string()
        }
    };
    let pairs = tags.iter().map(|(key, value)| format!("{}={}", word(key, true), word(value, false)));
    pairs.collect::<Vec<_>>().join(" ")
}

/// Prints the members in one seed's view.
pub async fn members(args: MembersArgs) -> Result<(), Failure> {
    let MembersArgs { seed, linearizable, tags, versions, format } = args;
    let read = seed.query(async |mut session| {
        Ok((
            observe(&mut session, linearizable).await?,
            session.pause_tolerances(None).await?,
            session.drains().await?,
            session.holders().await?,
        ))
    });
    let (
        Snapshot { roster: Roster { epoch, mut members }, catalog, failures, status, .. },
        tolerances,
        drains,
        leases,
    ) = read.await?;
    if let Some(warning) = staleness_warning(&status) {
        diagnostics::print_line(&warning);
    }
    let has_tags = |member: &Member| tags.iter().all(|(key, value)| member.tags.get(key) == Some(value));
    members.retain(|(member, _)| has_tags(member));
    let survey = if versions { Some(survey_all(&seed, &status).await?) } else { None };
    for (seed, build) in survey.iter().flat_map(|survey| &survey.seeds) {
        if let Err(reason) = build {
            diagnostics::print_line(&format!("some versions may be unknown: {seed}: {reason}"));
        }
    }
    let build_of = |member: &Member| survey.as_ref().map(|survey| survey.member(member));
    let output = match format {
        MembersFormat::Table => {
            let lines = members.iter().map(|(member, degree)| {
                let MemberId { address, incarnation } = member.id;
                let build = build_of(member).map_or_default(|build| format!(" {}", describe(build)));
                let tags = format_tags(&member.tags);
                let lease = leases.get(&member.id).map_or_default(|time| format!(" lease={time:?}"));
                let tolerance =
                    tolerances.get(&member.id).map_or_default(|time| format!(" pause_tolerance={time:?}"));
                // Every tag has an equals sign, so none can imitate these words.
                let is_draining = catalog.advertisement_of(member.id).is_some_and(|own| own.is_draining);
                let draining = mark(is_draining, "draining");
                let unreachable = mark(failures.unreachable.contains(&member.id), "unreachable");
                let reason = drains
                    .get(&member.id)
                    .and_then(|cause| Some(format!(" drain_reason={}", Value::from(cause.reason()?))));
                let state =
                    format!("{lease}{tolerance}{}{draining}{unreachable}", reason.unwrap_or_default());
                format!("{address} incarnation={incarnation} degree={degree}{build}{state}{tags}")
            });
            let head = format!("epoch {epoch}, {} members", members.len());
            [head].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
        }
        MembersFormat::Json => {
            let linked = members.iter().map(|(member, degree)| MemberWithDegree {
                member: MemberJson::new(member, &catalog),
                degree: *degree,
                lease_ms: leases.get(&member.id).map(|time| time.as_millis() as u64),
                pause_tolerance_ms: tolerances.get(&member.id).map(|time| time.as_millis() as u64),
                drain: drains.get(&member.id).map(DrainJson::from),
                build: build_of(member).map(BuildJson::from),
            });
            let members: Vec<MemberWithDegree<'_>> = linked.collect();
            serde_json::json!({ "epoch": epoch.0, "members": members }).to_string()
        }
        MembersFormat::Csv => {
            let rows = members.iter().map(|(member, degree)| {
                let MemberId { address, incarnation } = member.id;
                let cells = [
                    address.to_string(),
                    incarnation.to_string(),
                    degree.to_string(),
                    tags_cell(&member.tags),
                ];
                let build = versions.then(|| build_of(member).map_or_default(build_cells));
                cells.into_iter().chain(build.into_iter().flatten()).collect()
            });
            let build_columns = if versions { &BUILD_COLUMNS[..] } else { &[] };
            csv_text(&[&["address", "incarnation", "degree", "tags"], build_columns].concat(), rows)?
        }
    };
    print(&output).map(drop)
}

#[cfg(test)]
mod tests {
    use coterie_common::{Build, Version};

    use super::*;

    #[test]
    fn csv_cells_are_never_formulas() {
        let cell = |key: &str, value: &str| tags_cell(&[(key.to_owned(), value.to_owned())].into());
        assert_eq!(cell("zone", "-1;a,b"), "zone=-1;a,b");
        assert_eq!(cell("@SUM(1)", "x"), r#""@SUM(1)"=x"#);
        assert_eq!(cell("a", "x;=1+1"), r#"a="x\u003b=1+1""#);
        assert_eq!(cell("a;", "1+1"), r#""a\u003b"=1+1"#);
        let build = Build { release: "-1+1".to_owned(), ..Build::own(Version::OLDEST) };
        assert_eq!(build_cells(&NodeBuild::Stated(build)), ["stated", "'-1+1", "8", "8"]);
    }
}
