//! The history of events, as `/v1/history` and `coterie explain` show it.

mod event;
mod time;

use coterie_common::history::{Gap, HistoryPart, Moment};
use serde::Serialize;
use utoipa::ToSchema;

use event::{HistoryEventJson, HistoryMemberJson};
pub use time::parse_time;

/// The place of an entry in the log and in time.
#[derive(Debug, Serialize, ToSchema)]
struct MomentJson {
    /// The index of the entry.
    epoch: u64,
    /// When the seeds' leader proposed the entry, by its clock, in RFC 3339 format.
    at: String,
}

impl From<Moment> for MomentJson {
    fn from(moment: Moment) -> Self {
        MomentJson { epoch: moment.epoch.0, at: moment.at.to_string() }
    }
}

/// Events that the seeds have dropped to stay within their limits.
#[derive(Debug, Serialize, ToSchema)]
struct GapJson {
    /// The newest dropped event.
    #[serde(flatten)]
    until: MomentJson,
    /// A sentence for people.
    text: String,
}

/// The present leader of an election, or the present owner of a shard.
#[derive(Debug, Serialize, ToSchema)]
struct HolderJson {
    member: HistoryMemberJson,
    /// Its fencing token.
    token: u64,
}

/// A part of the history.
#[derive(Debug, Serialize, ToSchema)]
pub struct HistoryJson {
    /// The first entry of the history.
    starts: MomentJson,
    /// The dropped parts that may have had matching events.
    gaps: Vec<GapJson>,
    /// Whether the limit of the request has cut off older events.
    has_more: bool,
    /// Whether the seed that answered is out of sync with the cluster, so that it may lack the newest events.
    stale: bool,
    /// The events, oldest first. Within an epoch, a cause precedes its effects.
    events: Vec<HistoryEventJson>,
    /// Present if the subject is an election or one shard, and a member holds it now.
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<HolderJson>,
}

impl HistoryJson {
    /// Describes a seed's answer.
    pub fn new(part: HistoryPart, is_stale: bool) -> Self {
        let gap = |Gap { subject, until }| GapJson {
            text: format!(
                "the seeds have dropped the events of {subject} up to {} (epoch {})",
                until.at, until.epoch
            ),
            until: until.into(),
        };
        HistoryJson {
            starts: part.starts.unwrap_or_default().into(),
            gaps: part.gaps.into_iter().map(gap).collect(),
            has_more: part.has_more,
            stale: is_stale,
            holder: part.holder.map(|(member, token)| HolderJson { member: member.into(), token }),
            events: part
                .events
                .into_iter()
                .map(|(moment, event)| HistoryEventJson::new(moment, event))
                .collect(),
        }
    }

    /// Returns the text form: the start, the gaps, one line for each event, and the holder.
    pub fn lines(&self) -> Vec<String> {
        let start = format!("the history starts at {} (epoch {})", self.starts.at, self.starts.epoch);
        let gaps = self.gaps.iter().map(|gap| format!("gap: {}", gap.text));
        let empty = self.events.is_empty().then(|| "no event matches".to_owned());
        let holder = self.holder.as_ref().map(|HolderJson { member, token }| {
            format!(
                "member {}#{} holds it now, with fencing token {token}",
                member.address, member.incarnation
            )
        });
        let events = self.events.iter().map(HistoryEventJson::line);
        [start].into_iter().chain(gaps).chain(events).chain(empty).chain(holder).collect()
    }
}
