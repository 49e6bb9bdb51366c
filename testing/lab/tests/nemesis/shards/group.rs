//! The state of the shard group at one seed. The writes cannot show the shards that a dead process still owns.

use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::state::shard_group::CandidateSummary;
use coterie_common::{Address, MemberId, Role};
use coterie_lab::{Lab, enter};

/// The candidates and the unreachable members after one log entry.
#[derive(Debug)]
pub(super) struct Group {
    candidates: Vec<CandidateSummary>,
    unreachable: Vec<MemberId>,
}

impl Group {
    /// Asks the first seed, so that a later result is never older. Returns `None` if it does not answer.
    pub(super) fn read(lab: &mut Lab) -> Option<Self> {
        let seed = lab.with_role(Role::Seed)[0];
        let (network, address) = (lab.network(seed).unwrap(), lab.hosts[seed].address.to_string());
        let ask = async move {
            let mut observer = Observer::open(&Authenticator::default(), &address).await.ok()?;
            // The observer requests groups only after `status` has set its cluster version.
            observer.status().await.ok()?;
            let candidates = observer.shard_groups().await.ok()?.pop()?.candidates;
            Some(Group { candidates, unreachable: observer.failures().unreachable.clone() })
        };
        let thread = std::thread::spawn(move || {
            enter(&network).expect("entering a namespace requires root");
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(ask)
        });
        thread.join().unwrap()
    }

    pub(super) fn has_candidate(&self, address: Address) -> bool {
        self.candidates.iter().any(|it| it.id.member.address == address)
    }

    pub(super) fn is_unreachable(&self, address: Address) -> bool {
        self.unreachable.iter().any(|member| member.address == address)
    }

    /// Returns the number of shards that the seeds let the processes at `addresses` keep, whether they run or not.
    pub(super) fn kept_by(&self, addresses: &[Address]) -> u32 {
        let listed = self.candidates.iter().filter(|it| addresses.contains(&it.id.member.address));
        listed.map(|it| it.owned - it.releasing).sum()
    }
}
