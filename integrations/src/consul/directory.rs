//! The node's view and catalog, with the index of each thing that a query can wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::limits::CONSUL_VANISHED_SERVICES_KEPT;
use coterie_common::{Catalog, Endpoint, MemberId, View, differing_instances, find_instance};
use tokio::sync::watch;

use super::answers::Answers;
use crate::node_names::NodeNames;

/// The index of a subject that has never had content. A client would not block with index 0.
const EMPTY_INDEX: u64 = 1;

/// What a query reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The instances of one service, with their nodes and checks.
    Service(String),
    /// The instances of all services.
    Services,
    /// The names, addresses and tags of all members.
    Nodes,
    /// All members and all instances.
    Everything,
    /// The key-value store, which stays empty.
    Keys,
}

/// Returns whether `member` is in maintenance mode.
pub(super) fn is_draining(catalog: &Catalog, member: MemberId) -> bool {
    catalog.advertised_by(member).is_some_and(|advertisement| advertisement.is_draining)
}

/// Returns whether `endpoint` is a plain service, which is listed with the tags of its member.
pub(super) fn is_plain(catalog: &Catalog, endpoint: &Endpoint) -> bool {
    find_instance(catalog.registered_by(endpoint.member), &endpoint.instance.id).is_none()
}

/// The state that queries read, and the queries that wait for it to change.
#[derive(Debug, Default)]
pub(super) struct Directory {
    view: Arc<View>,
    catalog: Arc<Catalog>,
    names: NodeNames,
    /// The epoch of each subject's last change. A missing subject is empty.
    indexes: BTreeMap<Subject, u64>,
    /// The services in `indexes` that have no instance, each after its index.
    vanished: BTreeSet<(u64, String)>,
    /// The epoch from which `indexes` has every change. `None` before the first view.
    complete_from: Option<u64>,
    /// One channel for each subject that a query waits for. Closing it wakes those queries and no others.
    waiting: BTreeMap<Subject, watch::Sender<()>>,
    /// The answers that were rendered since the last change of their subject.
    pub(super) answers: Answers<Subject>,
}

impl Directory {
    pub(super) fn view(&self) -> &View {
        &self.view
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(super) fn names(&self) -> &NodeNames {
        &self.names
    }

    pub(super) fn index(&self, subject: &Subject) -> u64 {
        self.indexes.get(subject).copied().unwrap_or(EMPTY_INDEX)
    }

    /// Returns whether a client with `index` has the present state of `subject`.
    ///
    /// A node that started later gives a higher index for the same state. This node can judge that index if it has seen
    /// all changes from there on.
    pub(super) fn is_unchanged_since(&self, subject: &Subject, index: u64) -> bool {
        let own = self.index(subject);
        index == own
            || self.complete_from.is_some_and(|from| (from.max(own)..=self.view.epoch.0).contains(&index))
    }

    /// Changes to `view` and `catalog`, and wakes the queries whose subject differs in them.
    pub(super) fn update(&mut self, view: Arc<View>, catalog: Arc<Catalog>) {
        if Arc::ptr_eq(&self.view, &view) && Arc::ptr_eq(&self.catalog, &catalog) {
            return;
        }
        self.complete_from.get_or_insert(view.epoch.0);
        let changed_nodes = self.names.update(&view);
        let old = std::mem::replace(&mut self.catalog, catalog);
        let catalog = Arc::clone(&self.catalog);
        let old_epoch = std::mem::replace(&mut self.view, view).epoch;
        let mut services = BTreeSet::<String>::new();
        let has_new_catalog = !Arc::ptr_eq(&old, &catalog);
        if has_new_catalog {
            let has_other_names = old.endpoint_names().ne(catalog.endpoint_names());
            let names = old.endpoint_names().filter(|_| has_other_names).chain(catalog.endpoint_names());
            services.extend(names.filter(|name| !catalog.has_same_endpoints(&old, name)).map(str::to_owned));
            // An instance can replace a plain service with an equal endpoint, but it lacks the member's tags.
            for member in self.view.members().filter(|member| member.updated > old_epoch) {
                let changed =
                    differing_instances(old.registered_by(member.id), catalog.registered_by(member.id));
                services.extend(changed.map(|instance| instance.service.clone()));
            }
        }
        // An instance is listed with the name and the tags of its member.
        for member in &changed_nodes {
            services.extend(catalog.endpoints_of(*member).iter().map(|it| it.instance.service.clone()));
        }
        if !changed_nodes.is_empty() {
            self.advance(Subject::Nodes);
        }
        if !services.is_empty() {
            self.advance(Subject::Services);
        }
        // The drain of a member without instances changes only its checks.
        let has_other_drains =
            || self.view.members().any(|it| is_draining(&old, it.id) != is_draining(&catalog, it.id));
        if !changed_nodes.is_empty() || !services.is_empty() || has_new_catalog && has_other_drains() {
            self.advance(Subject::Everything);
        }
        for service in services {
            self.advance_service(service);
        }
    }

    /// Gives `subject` a new index, and wakes its queries.
    fn advance(&mut self, subject: Subject) -> u64 {
        // The epoch falls if the seeds lose their data. An index that returned to an earlier value would hide a change.
        let index = self.view.epoch.0.max(self.index(&subject) + 1);
        self.waiting.remove(&subject);
        self.answers.remove(&subject);
        self.indexes.insert(subject, index);
        index
    }

    fn advance_service(&mut self, service: String) {
        let subject = Subject::Service(service.clone());
        self.vanished.remove(&(self.index(&subject), service.clone()));
        let index = self.advance(subject);
        if self.catalog.endpoints(&service).is_empty() {
            self.vanished.insert((index, service));
        }
        if self.vanished.len() > CONSUL_VANISHED_SERVICES_KEPT
            && let Some((index, oldest)) = self.vanished.pop_first()
        {
            self.complete_from = self.complete_from.max(Some(index));
            self.indexes.remove(&Subject::Service(oldest));
        }
    }

    /// Returns a channel that closes at the next change of `subject`. Call [`release`](Self::release) after dropping it.
    pub(super) fn subscribe(&mut self, subject: &Subject) -> watch::Receiver<()> {
        self.waiting.entry(subject.clone()).or_default().subscribe()
    }

    /// Forgets the channel of `subject` if no query waits on it.
    pub(super) fn release(&mut self, subject: &Subject) {
        if self.waiting.get(subject).is_some_and(watch::Sender::is_closed) {
            self.waiting.remove(subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{
        Address, Advertisement, Epoch, Incarnation, Member, RunId, Service, ServiceInstance, Wire,
    };

    use super::*;

    fn id(port: u16) -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 7].into(), port), incarnation: Incarnation(port.into()) }
    }

    /// Updates `directory` to members that each have a port, a `name` tag, and services that spaces separate.
    fn update(directory: &mut Directory, epoch: u64, members: &[(u16, &str, &str)]) {
        let mut catalog = Catalog::default();
        let members = members.iter().map(|&(port, name, services)| {
            let instances = services.split_whitespace().map(|service| ServiceInstance::new(service, 80));
            catalog.set_instances(id(port), instances.collect());
            let tags = [("name".to_owned(), name.to_owned())].into();
            Arc::new(Member { id: id(port), life: RunId(1), wire: Wire::Native, tags, updated: Epoch(epoch) })
        });
        let view = View::new(Epoch(epoch), members);
        directory.update(Arc::new(view), Arc::new(catalog));
    }

    fn service(name: &str) -> Subject {
        Subject::Service(name.to_owned())
    }

    #[test]
    fn change_wakes_only_the_subjects_that_it_alters() {
        let subjects =
            [service("web"), service("db"), Subject::Services, Subject::Nodes, Subject::Everything];
        let mut directory = Directory::default();
        let mut step = |epoch, members: &[_]| {
            let channels = subjects.each_ref().map(|subject| directory.subscribe(subject));
            let before = subjects.each_ref().map(|subject| directory.index(subject));
            update(&mut directory, epoch, members);
            let after = subjects.each_ref().map(|subject| directory.index(subject));
            let woken = channels.map(|channel| channel.has_changed().is_err());
            assert_eq!(woken, std::array::from_fn(|at| before[at] != after[at]));
            after
        };
        assert_eq!(step(5, &[(1, "a", "web")]), [5, 1, 5, 5, 5]);
        assert_eq!(step(6, &[(1, "a", "web db")]), [5, 6, 6, 5, 6], "another service of the same member");
        assert_eq!(
            step(7, &[(1, "a", "web db"), (2, "a", "")]),
            [5, 6, 6, 7, 7],
            "a member without services"
        );
        assert_eq!(step(8, &[(1, "a", "web db"), (2, "a", "")]), [5, 6, 6, 7, 7], "only the epoch");
        assert_eq!(step(9, &[(1, "a", "web"), (2, "a", "db")]), [5, 9, 9, 7, 9]);
        assert_eq!(step(10, &[(2, "a", "db")]), [10; 5], "the member with db gets the name");
        assert_eq!(step(3, &[(2, "a", "web")]), [11, 11, 11, 10, 11], "the epoch falls");
    }

    #[test]
    fn higher_index_is_current_only_within_the_known_history() {
        let mut directory = Directory::default();
        update(&mut directory, 5, &[(1, "a", "")]);
        update(&mut directory, 7, &[(1, "a", "web")]);
        update(&mut directory, 9, &[(1, "a", "web"), (2, "b", "")]);
        let current =
            |name| Vec::from_iter((0..12).filter(|it| directory.is_unchanged_since(&service(name), *it)));
        assert_eq!((current("web"), current("missing")), (vec![7, 8, 9], vec![1, 5, 6, 7, 8, 9]));
    }

    #[test]
    fn drain_of_a_member_without_services_changes_the_checks() {
        let mut directory = Directory::default();
        update(&mut directory, 5, &[(1, "a", "")]);
        let mut catalog = Catalog::default();
        catalog.set(id(1), Some(Advertisement { is_draining: true, ..Advertisement::default() }));
        directory.update(Arc::clone(&directory.view), Arc::new(catalog));
        assert_eq!([Subject::Everything, Subject::Nodes].map(|subject| directory.index(&subject)), [6, 5]);
    }

    #[test]
    fn plain_service_that_replaces_an_equal_instance_is_a_change() {
        let mut directory = Directory::default();
        update(&mut directory, 5, &[(1, "a", "web")]);
        let mut catalog = Catalog::default();
        let services = [("web".to_owned(), Service { port: 80, is_healthy: true })].into();
        catalog.set(id(1), Some(Advertisement { services, is_draining: false }));
        assert!(catalog.has_same_endpoints(&directory.catalog, "web"));
        let member = Member { updated: Epoch(6), ..directory.view.get(id(1)).unwrap().clone() };
        directory.update(Arc::new(View::new(Epoch(6), [Arc::new(member)])), Arc::new(catalog));
        assert_eq!(directory.index(&service("web")), 6);
    }

    #[test]
    fn oldest_vanished_service_loses_its_index() {
        let mut directory = Directory::default();
        for number in 0..=CONSUL_VANISHED_SERVICES_KEPT as u64 + 1 {
            update(&mut directory, 10 + number, &[(1, "a", &format!("s{number}"))]);
        }
        assert_eq!(["s0", "s1"].map(|name| directory.index(&service(name))), [EMPTY_INDEX, 12]);
        assert_eq!(directory.vanished.len(), CONSUL_VANISHED_SERVICES_KEPT);
    }

    #[test]
    fn last_query_takes_its_channel_with_it() {
        let mut directory = Directory::default();
        for channel in [directory.subscribe(&Subject::Keys), directory.subscribe(&Subject::Keys)] {
            assert_eq!(directory.waiting.len(), 1);
            drop(channel);
            directory.release(&Subject::Keys);
        }
        assert!(directory.waiting.is_empty());
    }
}
