//! A client that signs and sends any update, whatever the scope of its token allows.

use std::net::SocketAddr;

use coterie_common::base::clock::entropy;
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Authenticator, Identity, tcp};
use coterie_common::state::record::{Record, RecordUpdate, Refusals};
use coterie_common::wire::message::{
    Credentials, Joiner, OwnAction, OwnRequest, Registration, SessionMessage, TagUpdate,
};
use coterie_common::{
    Address, Advertisement, Build, CampaignUpdate, Epoch, MemberId, Message, Rejection, SecretKey, Service,
    ServiceUpdate, Tags, Token, Version,
};

use super::framed::Framed;
use super::hostile_member::answer;
use crate::common::{DEADLINE, TestCluster};

pub(super) fn tags(pairs: &[(&str, &str)]) -> Tags {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// A process that answers the seeds' probes, and is not a member yet.
pub(super) struct StubPeer {
    auth: Authenticator,
    key: SecretKey,
    address: Address,
}

impl StubPeer {
    /// Starts to listen. It must be called within a runtime.
    pub(super) fn start(cluster: &TestCluster) -> Self {
        let key = SecretKey::from_bytes(entropy());
        let list = cluster.path().join("config.csv");
        let seeds = SeedList::parse(&list, &std::fs::read_to_string(&list).unwrap()).unwrap().seeds;
        let auth = Authenticator::for_seeds(&seeds).unwrap();
        auth.set_key(&key.clone().into());
        let socket = tcp::bind(SocketAddr::new(cluster.ip, 0)).unwrap();
        let address = Address::from(socket.local_addr().unwrap());
        let run_id = key.public().run_id(address);
        tokio::spawn(answer(tcp::adopt(socket).unwrap(), auth.clone(), address, run_id));
        StubPeer { auth, key, address }
    }

    pub(super) fn joiner(&self, token: Option<&Token>, tags: Tags) -> Joiner {
        let run_id = self.key.public().run_id(self.address);
        Joiner { token: token.cloned().map(Box::new), tags, ..Joiner::new(self.address, run_id) }
    }

    async fn connect(&self, seed: Address) -> Framed {
        let name = seed.to_string();
        let stream = self.auth.dial_named(&name, Identity::Seed(&name), DEADLINE).await.unwrap();
        let mut session = Framed::new(stream, self.address);
        session.send(Message::Versions(Build::own(Version::LATEST))).await;
        session.send(Message::Session(SessionMessage::Cluster(None))).await;
        read(&mut session, |message| matches!(message, SessionMessage::Cluster(Some(_))).then_some(())).await;
        session
    }

    /// Registers as `joiner` on a new session.
    pub(super) async fn join(&self, seed: Address, joiner: Joiner) -> Result<ScopedClient, Rejection> {
        let mut session = self.connect(seed).await;
        session.send(Message::Session(SessionMessage::Register(joiner))).await;
        let registration = |message| match message {
            SessionMessage::Registered(registration) => Some(registration),
            _ => None,
        };
        match read(&mut session, registration).await {
            Registration::Admitted { incarnation, .. } => {
                let id = MemberId { address: self.address, incarnation };
                Ok(ScopedClient { key: self.key.clone(), id, session, sequence: 0 })
            }
            Registration::Rejected(rejection) => Err(rejection),
        }
    }
}

async fn read<T>(session: &mut Framed, mut wanted: impl FnMut(SessionMessage) -> Option<T>) -> T {
    session.read(|message| if let Message::Session(message) = message { wanted(message) } else { None }).await
}

/// A member and its only session.
pub(super) struct ScopedClient {
    key: SecretKey,
    pub(super) id: MemberId,
    session: Framed,
    /// The sequence number of the last update of any kind.
    sequence: u64,
}

impl ScopedClient {
    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Signs an update of the tags. It is obsolete if the member has changed its tags or services since it joined.
    pub(super) fn tag_update(&self, tags: Tags) -> OwnRequest {
        let after = Epoch(self.id.incarnation.0);
        OwnRequest::new(&self.key, OwnAction::Update(TagUpdate { member: self.id, after, tags }))
    }

    pub(super) fn service_update(&mut self, names: &[&str], is_healthy: bool) -> OwnRequest {
        let services =
            names.iter().map(|name| ((*name).to_owned(), Service { port: 80, is_healthy })).collect();
        let advertisement = Advertisement { services, is_draining: false };
        let update = ServiceUpdate::new(self.id, self.next_sequence(), advertisement);
        OwnRequest::new(&self.key, OwnAction::Services(update))
    }

    /// Signs campaigns that are numbered from 0.
    pub(super) fn campaign_update(&mut self, elections: &[&str]) -> OwnRequest {
        let campaigns = (0..).zip(elections.iter().map(|name| (*name).to_owned())).collect();
        let update = CampaignUpdate { member: self.id, sequence: self.next_sequence(), campaigns };
        OwnRequest::new(&self.key, OwnAction::Campaigns(update))
    }

    pub(super) fn record_update(&mut self, record: Record) -> OwnRequest {
        let update = RecordUpdate { member: self.id, sequence: self.next_sequence(), record };
        OwnRequest::new(&self.key, OwnAction::Record(update))
    }

    /// Sends `request`, and returns the first answer that refuses all or a part of an update.
    pub(super) async fn refusal_of(&mut self, request: OwnRequest) -> SessionMessage {
        self.session.send(Message::Session(SessionMessage::Own(request))).await;
        let is_refusal = |message: &SessionMessage| {
            matches!(
                message,
                SessionMessage::TagsRejected { .. }
                    | SessionMessage::ServicesRejected { .. }
                    | SessionMessage::ServicesRefused { .. }
                    | SessionMessage::CampaignsRefused { .. }
                    | SessionMessage::CampaignsUpdated { result: Err(_), .. }
                    | SessionMessage::RecordUpdated(_)
            )
        };
        read(&mut self.session, |message| Some(message).filter(is_refusal)).await
    }

    /// Commits `record`, and returns its refused items.
    pub(super) async fn refused_items(&mut self, record: Record) -> Refusals {
        let request = self.record_update(record);
        match self.refusal_of(request).await {
            SessionMessage::RecordUpdated(answer) => answer.result.unwrap(),
            other => panic!("{other:?}"),
        }
    }
}

/// Returns everything that `member` holds according to a linearizable read at `seed`, as sorted lines.
pub(super) async fn holdings_at(cluster: &TestCluster, seed: usize, member: MemberId) -> Vec<String> {
    let mut session = StubPeer::start(cluster).connect(cluster.address(seed)).await;
    let token = Some(read_token(&cluster.path().join("join.token")).unwrap());
    let credentials = Box::new(Credentials { member: None, token });
    session.send(Message::Session(SessionMessage::Authorize(credentials))).await;
    session.send(Message::Session(SessionMessage::Observe { linearizable: true })).await;
    let mut lines = Vec::new();
    let mut record = |message: SessionMessage| {
        let is_last = matches!(message, SessionMessage::Whole { .. } | SessionMessage::ShardGroups(_));
        lines.extend(describe(message, member));
        is_last.then_some(())
    };
    read(&mut session, &mut record).await;
    // The leaders follow the view, so they arrive before this answer.
    session.send(Message::Session(SessionMessage::ShardGroupsRequest)).await;
    read(&mut session, &mut record).await;
    lines.sort();
    lines
}

fn describe(message: SessionMessage, member: MemberId) -> Vec<String> {
    match message {
        SessionMessage::Whole { roster, .. } => {
            let roster = roster.into_inner();
            let tags = roster.members.iter().filter(|(it, _)| it.id == member).flat_map(|(it, _)| &it.tags);
            tags.map(|(key, value)| format!("tag {key}={value}")).collect()
        }
        SessionMessage::Catalog(update) => {
            let own = update.members.iter().filter(|it| it.member == member);
            let services = own.flat_map(|it| &it.advertisement.services);
            services.map(|(name, it)| format!("service {name} healthy={}", it.is_healthy)).collect()
        }
        SessionMessage::Instances(records) => {
            let instances = records.iter().filter(|it| it.member == member).flat_map(|it| &it.instances);
            instances.map(|it| format!("instance {} {:?} {}", it.service, it.address, it.health)).collect()
        }
        SessionMessage::Leaders { leaders, .. } => {
            let led = leaders.elections.iter().filter(|(_, leader)| leader.member == member);
            led.map(|(name, _)| format!("election {name}")).collect()
        }
        SessionMessage::ShardGroups(groups) => {
            let joined = groups.iter().filter(|it| it.candidates.iter().any(|it| it.id.member == member));
            joined.map(|it| format!("group {}", it.name)).collect()
        }
        _ => Vec::new(),
    }
}
