//! The bytes of a snapshot of the registry.
//!
//! The encoding is positional and released, so never change the fields or variants here. A seed reads every [`Header`], and
//! writes only `Empty` and `Fifth`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{ClusterId, Revoked, SeedId, SeedRecord};
use coterie_common::{Address, Epoch, Member, Timestamp, Version};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use super::capacity::ViewSize;
use super::elections::Elections;
use super::history::History;
use super::programs::Programs;
use super::records::Records;
use super::sections::{section, take_section};
use super::services::Services;
use super::stopped_elections::StoppedElections;
use super::tokens::admissions::Admissions;
use super::tokens::bars::Bars;
use super::tokens::known_tokens::KnownTokens;
use super::tokens::records::RecordedTokens;
use super::tokens::renewed_tokens::RenewedTokens;
use super::tokens::reusable::ReusableTokens;
use super::tombstones::Tombstones;
use super::voters::Voters;
use super::{Death, Marks, Registry, drains, holders};

/// The name of an empty section that exists only if large views are enabled.
const LARGE_VIEWS: &str = "large views";

/// A registry as it is stored. It borrows while it is written, so that a snapshot copies nothing.
#[derive(Serialize, Deserialize)]
struct Snapshot<'a> {
    header: Header<'a>,
    predecessors: Cow<'a, [ClusterId]>,
    applied: u64,
    epoch: Epoch,
    voters: Cow<'a, Voters>,
    seeds: Cow<'a, BTreeMap<SeedId, SeedRecord>>,
    removed_seeds: Cow<'a, BTreeMap<SeedId, Option<u64>>>,
    members: Cow<'a, BTreeMap<Address, Arc<Member>>>,
    tag_bytes: usize,
    ended: Cow<'a, Tombstones>,
    admissions: Cow<'a, Admissions>,
    revocations: Cow<'a, VecDeque<(Revoked, BTreeSet<SeedId>)>>,
    deaths: Cow<'a, VecDeque<Death>>,
    epoch_times: Cow<'a, VecDeque<(Epoch, Timestamp)>>,
}

/// The cluster's ID, its version, and the state that the versions after the first add.
#[derive(Serialize, Deserialize)]
enum Header<'a> {
    Empty,
    First(ClusterId),
    Second(ClusterId, Version),
    Third(ClusterId, Version, Cow<'a, Elections>),
    Fourth(ClusterId, Version, Cow<'a, Elections>, Cow<'a, ReusableTokens>, Cow<'a, Bars>, Cow<'a, Services>),
    /// Ends with sections by name, so that later state needs no further variant.
    Fifth(
        ClusterId,
        Version,
        Cow<'a, Elections>,
        Cow<'a, ReusableTokens>,
        Cow<'a, Bars>,
        Cow<'a, Services>,
        BTreeMap<String, Vec<u8>>,
    ),
}

impl Registry {
    /// Encodes the state that must be equal at all seeds at one index. It leaves out the records of the past, which can
    /// differ between migrated stores. Seeds of different releases compare the result, so this choice never changes.
    pub(in crate::core) fn comparable_bytes(&self) -> Vec<u8> {
        let Registry { history, ended, deaths, epoch_times, .. } = Registry::default();
        to_bytes(&Registry { history, ended, deaths, epoch_times, ..self.clone() })
    }
}

impl Serialize for Registry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The pattern names every field, so that a new one cannot be left out of the snapshot.
        let Registry {
            cluster,
            version,
            has_large_views,
            elections,
            reusable_tokens,
            bars,
            known_tokens,
            renewed_tokens,
            services,
            records,
            marks,
            drains,
            holders,
            programs,
            recorded_tokens,
            history,
            predecessors,
            applied,
            epoch,
            voters,
            seeds,
            removed_seeds,
            members,
            tag_bytes,
            view_size: _,
            ended,
            admissions,
            revocations,
            deaths,
            epoch_times,
        } = self;
        let header = match (*cluster, *version) {
            (None, _) => Header::Empty,
            // Its own release could not read this form, and the seed may still return to that release.
            _ if self.is_outdated() => {
                return Err(ser::Error::custom(format!(
                    "a registry of cluster version {version} has no encoding"
                )));
            }
            (Some(cluster), version) => Header::Fifth(
                cluster,
                version,
                Cow::Borrowed(elections),
                Cow::Borrowed(reusable_tokens),
                Cow::Borrowed(bars),
                Cow::Borrowed(services),
                records
                    .sections()
                    .into_iter()
                    .chain([(KnownTokens::SECTION.to_owned(), to_bytes(known_tokens))])
                    .chain(section(Marks::SECTION, marks))
                    .chain(section(drains::SECTION, drains))
                    .chain(section(holders::SECTION, holders))
                    .chain(section(Programs::SECTION, programs))
                    .chain(recorded_tokens.sections())
                    .chain(section(History::SECTION, history))
                    .chain(section(StoppedElections::SECTION, &elections.stopped))
                    .chain(renewed_tokens.section())
                    .chain(has_large_views.then(|| (LARGE_VIEWS.to_owned(), Vec::new())))
                    .collect(),
            ),
        };
        let snapshot = Snapshot {
            header,
            predecessors: Cow::Borrowed(predecessors),
            applied: *applied,
            epoch: *epoch,
            voters: Cow::Borrowed(voters),
            seeds: Cow::Borrowed(seeds),
            removed_seeds: Cow::Borrowed(removed_seeds),
            members: Cow::Borrowed(members),
            tag_bytes: *tag_bytes,
            ended: Cow::Borrowed(ended),
            admissions: Cow::Borrowed(admissions),
            revocations: Cow::Borrowed(revocations),
            deaths: Cow::Borrowed(deaths),
            epoch_times: Cow::Borrowed(epoch_times),
        };
        snapshot.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Registry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let snapshot = Snapshot::deserialize(deserializer)?;
        let base = Registry {
            predecessors: snapshot.predecessors.into_owned(),
            applied: snapshot.applied,
            epoch: snapshot.epoch,
            voters: snapshot.voters.into_owned(),
            seeds: snapshot.seeds.into_owned(),
            removed_seeds: snapshot.removed_seeds.into_owned(),
            view_size: ViewSize::total(snapshot.members.values().map(AsRef::as_ref)),
            members: snapshot.members.into_owned(),
            tag_bytes: snapshot.tag_bytes,
            ended: snapshot.ended.into_owned(),
            admissions: snapshot.admissions.into_owned(),
            revocations: snapshot.revocations.into_owned(),
            deaths: snapshot.deaths.into_owned(),
            epoch_times: snapshot.epoch_times.into_owned(),
            ..Registry::default()
        };
        Ok(match snapshot.header {
            Header::Empty => base,
            Header::First(cluster) => Registry { cluster: Some(cluster), ..base },
            Header::Second(cluster, version) => Registry { cluster: Some(cluster), version, ..base },
            Header::Third(cluster, version, elections) => {
                Registry { cluster: Some(cluster), version, elections: elections.into_owned(), ..base }
            }
            Header::Fourth(cluster, version, elections, reusable_tokens, bars, services) => Registry {
                cluster: Some(cluster),
                version,
                elections: elections.into_owned(),
                reusable_tokens: reusable_tokens.into_owned(),
                bars: bars.into_owned(),
                services: services.into_owned(),
                ..base
            },
            Header::Fifth(cluster, version, elections, reusable_tokens, bars, services, mut sections) => {
                let known_tokens =
                    take_section(&mut sections, KnownTokens::SECTION).map_err(D::Error::custom)?;
                let marks = take_section(&mut sections, Marks::SECTION).map_err(D::Error::custom)?;
                let history = take_section(&mut sections, History::SECTION).map_err(D::Error::custom)?;
                let mut elections = elections.into_owned();
                elections.stopped =
                    take_section(&mut sections, StoppedElections::SECTION).map_err(D::Error::custom)?;
                let has_large_views = sections.remove(LARGE_VIEWS).is_some();
                let renewed_tokens = RenewedTokens::take_from(&mut sections).map_err(D::Error::custom)?;
                Registry {
                    cluster: Some(cluster),
                    version,
                    elections,
                    reusable_tokens: reusable_tokens.into_owned(),
                    bars: bars.into_owned(),
                    services: services.into_owned(),
                    has_large_views,
                    known_tokens,
                    marks,
                    history,
                    drains: take_section(&mut sections, drains::SECTION).map_err(D::Error::custom)?,
                    holders: take_section(&mut sections, holders::SECTION).map_err(D::Error::custom)?,
                    programs: take_section(&mut sections, Programs::SECTION).map_err(D::Error::custom)?,
                    recorded_tokens: RecordedTokens::take_from(&mut sections).map_err(D::Error::custom)?,
                    records: Records::from_sections(sections).map_err(D::Error::custom)?,
                    renewed_tokens,
                    ..base
                }
            }
        })
    }
}
