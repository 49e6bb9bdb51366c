use super::point::Quantity::{self, CatchUp, Registration, ReturnReceived, Start};
use super::point::System::{self, Consul, Coterie, CoterieSecure};
use super::point::{Case, Measurement, Measurements, Point};
use super::targets::{Verdict, judge};
use super::{catalog, load, plot, table};

fn finished(case: Case, at: Option<u32>, system: System, values: &[(Quantity, f64)]) -> Measurement {
    let values = values.iter().copied().collect();
    Measurement { is_staged: true, values, ..Measurement::new(Point { case, at, system }) }
}

fn registration(system: System, seconds: f64) -> Measurement {
    finished(Case::Leader, Some(400), system, &[(Registration, seconds)])
}

fn unfinished(system: System) -> Measurement {
    Measurement { failure: Some("timed out".to_owned()), ..finished(Case::Leader, Some(400), system, &[]) }
}

fn collect(results: &[Measurement]) -> Measurements {
    results.iter().map(|result| (result.point, result.clone())).collect()
}

/// Returns the verdict on the first result.
fn verdict(results: &[Measurement]) -> Verdict {
    judge(&collect(results), &results[0])
}

#[test]
fn registration_target_follows_consul_and_the_round_trip() {
    for system in [Coterie, CoterieSecure] {
        assert_eq!(verdict(&[registration(system, 1.59), registration(Consul, 1.0)]), Verdict::Met);
        assert_eq!(verdict(&[registration(system, 1.61), registration(Consul, 1.0)]), Verdict::Slow);
    }
}

#[test]
fn site_targets_follow_forty_copies() {
    let site = |seconds, megabytes| {
        verdict(&[
            finished(Case::Site, Some(2_000), Coterie, &[(Start, seconds), (ReturnReceived, megabytes)]),
            finished(Case::Site, None, Coterie, &[(Start, 2.0)]),
            finished(Case::Site, None, CoterieSecure, &[(Start, 9.0)]),
        ])
    };
    assert_eq!(site(145.9, 2.39), Verdict::Met);
    assert_eq!(site(146.1, 2.39), Verdict::Slow);
    assert_eq!(site(145.9, 2.41), Verdict::Failed);
}

#[test]
fn catch_up_target_is_twice_the_links_time() {
    for case in [Case::Entries, Case::Snapshot] {
        let seed = |at, seconds| finished(case, at, Coterie, &[(CatchUp, seconds)]);
        assert_eq!(verdict(&[seed(Some(800), 12.9), seed(None, 1.0)]), Verdict::Met);
        assert_eq!(verdict(&[seed(Some(800), 13.1), seed(None, 1.0)]), Verdict::Slow);
    }
}

#[test]
fn missing_reference_meets_no_target() {
    assert_eq!(verdict(&[registration(Coterie, 0.1)]), Verdict::Unjudged);
    assert_eq!(verdict(&[registration(Coterie, 0.1), unfinished(Consul)]), Verdict::Unjudged);
    let site = finished(Case::Site, Some(2_000), Coterie, &[(Start, 1.0), (ReturnReceived, 0.1)]);
    assert_eq!(verdict(&[site]), Verdict::Unjudged);
}

#[test]
fn timeout_or_removal_fails_only_coterie() {
    let removal = Measurement { removed: vec!["peer".to_owned()], ..registration(Coterie, 0.1) };
    assert_eq!(verdict(&[removal, registration(Consul, 1.0)]), Verdict::Failed);
    assert_eq!(verdict(&[unfinished(Coterie)]), Verdict::Failed);
    assert_eq!(verdict(&[unfinished(Consul)]), Verdict::Reference);
    assert_eq!(verdict(&[Measurement { is_staged: false, ..unfinished(Consul) }]), Verdict::Unstaged);
}

#[test]
fn table_and_plot_show_failures() {
    let all = collect(&[unfinished(Coterie), registration(CoterieSecure, 2.0), registration(Consul, 0.5)]);
    let table = table::render(&all);
    assert!(table.contains("| registration, s | unfinished / **2.00** / 0.500 |"), "{table}");
    let [(_, svg), _] = plot::render(&all);
    // One cross is in the legend, and one in each of the case's three panels.
    assert_eq!(svg.matches("class='failed'").count(), 4);
    assert!(!svg.contains("NaN"), "{svg}");
}

#[test]
fn later_result_replaces_the_stored_one() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let lines =
        [unfinished(Coterie), registration(Coterie, 0.5)].map(|it| serde_json::to_string(&it).unwrap());
    std::fs::write(&file, lines.join("\n")).unwrap();
    let values: Vec<_> = load(file.path()).unwrap().values().map(|it| it.get(Registration)).collect();
    assert_eq!(values, [Some(0.5)]);
}

#[test]
fn both_catalogs_have_the_same_size() {
    let sizes = |all: Vec<serde_json::Value>| {
        let parse = |it| serde_json::from_value::<coterie_common::Tags>(it).unwrap();
        all.into_iter().map(|it| coterie_common::wire::codec::to_bytes(&parse(it)).len()).collect::<Vec<_>>()
    };
    assert_eq!(
        sizes(catalog::realistic_metadata("app0").unwrap()),
        sizes(catalog::random_metadata().unwrap())
    );
}
