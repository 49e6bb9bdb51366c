//! The log makes candidates lead in the order of their commits. A campaign ends only when its member ends it, is removed
//! or has long had no lease, so a later campaign never displaces a leader. Each new leader has a higher token than the
//! previous one, also after a recovery that loses entries. An heir takes the places and the tokens of its predecessor.
//!
//! The ground truth runs the seeds' own registry, so this checks each change of that registry against these rules.

use std::collections::BTreeMap;

use coterie_common::wire::message::{OwnAction, OwnRequest};
use coterie_common::{Campaign, CampaignUpdate, Instant, MemberId};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Payload, Registry};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct LeaderOrder {
    /// The campaigns before the entry that is being committed.
    before: BTreeMap<String, Vec<Campaign>>,
    /// The update in that entry, if it has one.
    update: Option<CampaignUpdate>,
    /// The member whose campaigns that entry ends, because it has had no lease.
    lapsed: Option<MemberId>,
    /// The latest leader of each election, which may be vacant by now.
    latest: BTreeMap<String, Campaign>,
    /// `latest` before the current recovery lost entries. The successor's tokens must exceed these too.
    lost: BTreeMap<String, Campaign>,
}

impl LeaderOrder {
    /// Checks the campaigns of one election after the entry at `index`.
    fn check_queue(&self, election: &str, index: u64, registry: &Registry) -> Result<(), String> {
        let before = self.before.get(election).map_or(&[][..], Vec::as_slice);
        let after = registry.campaigns().get(election).map_or(&[][..], Vec::as_slice);
        let is_listed = |campaign: &Campaign| {
            let update = self.update.as_ref().filter(|update| update.member == campaign.member)?;
            Some(update.campaigns.contains_key(&campaign.number))
        };
        let is_kept =
            |old: &&Campaign| after.iter().any(|it| (it.member, it.number) == (old.member, old.number));
        let (mut kept, ended): (Vec<Campaign>, Vec<Campaign>) = before.iter().partition(is_kept);
        // Only a campaign that starts to lead may get another token.
        if let Some(next) = kept.first_mut()
            && *next != before[0]
            && after[0].token == index
        {
            next.token = index;
        }
        let may_end = |it: &&Campaign| {
            registry.member(it.member).is_none()
                || self.lapsed == Some(it.member)
                || is_listed(it) == Some(false)
        };
        if let Some(campaign) = ended.iter().find(|it| !may_end(it)) {
            return Err(format!("entry {index} ended {campaign:?} in {election} without cause"));
        }
        let is_new = |it: &Campaign| it.token == index && is_listed(it) == Some(true);
        if after.strip_prefix(kept.as_slice()).is_some_and(|added| added.iter().all(is_new)) {
            Ok(())
        } else {
            Err(format!("entry {index} changed the campaigns of {election} from {before:?} to {after:?}"))
        }
    }

    fn check_tokens(&mut self, registry: &Registry) -> Result<(), String> {
        for (election, leader) in registry.leaders().elections {
            let Some(previous) = self.latest.insert(election.clone(), leader) else { continue };
            if previous != leader && leader.token <= previous.token {
                return Err(format!("{leader:?} follows {previous:?} in {election} without a higher token"));
            }
        }
        Ok(())
    }
}

impl Invariant for LeaderOrder {
    fn name(&self) -> &'static str {
        "leader_order"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        let registry = truth.registry();
        match observed {
            Observed::Committing { payload, .. } => {
                self.before.clone_from(registry.campaigns());
                self.lapsed = match payload {
                    Payload::Entry(Entry { body: Body::Lapse { lapse, .. }, .. }) => Some(lapse.member),
                    _ => None,
                };
                self.update = match payload {
                    Payload::Entry(Entry {
                        body:
                            Body::Own(OwnRequest {
                                action:
                                    OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. },
                                ..
                            }),
                        ..
                    }) => Some(update.clone()),
                    _ => None,
                };
            }
            Observed::Committed { index, .. } => {
                if let Some((former, heir)) = truth.last_inheritance() {
                    let all = self.before.values_mut().flatten().chain(self.latest.values_mut());
                    all.filter(|it| it.member == former).for_each(|it| it.member = heir);
                }
                for election in self.before.keys().chain(registry.campaigns().keys()) {
                    self.check_queue(election, *index, registry)?;
                }
                self.check_tokens(registry)?;
            }
            Observed::EntriesLost { .. } => {
                self.lost = std::mem::replace(&mut self.latest, registry.leaders().elections);
            }
            Observed::Recovered => {
                for (election, lost) in std::mem::take(&mut self.lost) {
                    if self.latest.get(&election).is_none_or(|kept| kept.token < lost.token) {
                        self.latest.insert(election, lost);
                    }
                }
            }
            Observed::SeedsRestored { .. } => {
                self.latest = registry.leaders().elections;
            }
            _ => {}
        }
        Ok(())
    }
}
