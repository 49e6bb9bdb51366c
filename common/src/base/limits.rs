//! The shared limits and timeouts that are not options, each with its unit and its reason.
//!
//! A request that exceeds a limit is counted and rejected with an error that names the limit. A value marked as an
//! estimate is based on judgement, not on measurement.

use std::time::Duration;

use crate::base::knob::Knob;

/// The maximum payload of one frame, in bytes.
///
/// It is twice the largest gossip content, so that the envelope fits. It is below 2^24, so that the first byte of a
/// connection distinguishes a length (0x00) from TLS (0x16).
pub const FRAME_BYTES_MAX: usize = 2 << 20;

/// The maximum size of a binary message, in bytes. Every release accepts it. Long messages are sent in fragments.
pub const MESSAGE_BYTES_MAX: usize = 3 << 20;

/// The maximum content of one gossip message, in bytes.
pub const CONTENT_BYTES_MAX: usize = 1 << 20;

/// The maximum length of a broadcast's `via` name, in bytes: a 253-byte host name and a port.
pub const VIA_BYTES_MAX: usize = 259;

/// The maximum number of members in a JSON client's peer list. A larger cluster is sampled at random.
pub const JSON_PEER_LIST_MAX: usize = 5_000;

/// Reported failures of some work are in a row if less than this time lies between them. A member then hands the work over,
/// and the seeds list it. The time exceeds the usual network timeouts, of which Linux's 127 s for a TCP connection is the longest.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(300);

/// The maximum size of one member's tags, in bytes. Every member stores the tags of all members.
pub const TAG_BYTES_MAX: usize = 16 << 10;

/// The maximum size of all members' tags together in an old log without allowances, in bytes.
pub const ALL_TAGS_BYTES_MAX: usize = 512 << 10;

/// The bytes of one member's tags that do not draw on [`TAG_POOL_BYTES`]. An estimate: about ten short labels.
pub const TAG_ALLOWANCE_BYTES: usize = 256;

/// The maximum size of all members' tags above their allowances, in bytes. It admits whatever such an old log admits.
pub const TAG_POOL_BYTES: usize = ALL_TAGS_BYTES_MAX;

/// The maximum size of the members and their tags in a whole view, in bytes. The rest of [`MESSAGE_BYTES_MAX`] holds the
/// tombstones, which take up to 40 bytes each, and the envelope.
pub const VIEW_BYTES_MAX: usize = 2_745_000;

/// The maximum number of seeds (an estimate; three or five are usual). Every entry waits for a majority of the seeds,
/// and every seed runs every probe.
pub const SEEDS_MAX: usize = 64;

/// The allowed lease durations.
///
/// The minimum is four times the shortest ping interval. The maximum is an estimate: a seed that has just started does
/// not vote for a holder's death for one lease.
pub const LEASE_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(200)..=Duration::from_secs(60);

/// The number of pings that a member sends per lease. The lease survives the loss of all but one.
pub const PINGS_PER_LEASE: u32 = 4;

/// The lease of a cluster whose seeds have never had `--lease`. It covers the pause of a virtual machine that migrates.
pub const LEASE_DEFAULT: Duration = Duration::from_secs(10);

/// How long the health check of a seed that has just started waits for the seed to grant a lease to every holder. It
/// exceeds a member's longest redial delay plus one ping interval.
pub const STARTUP_WAIT_MAX: Duration = Duration::from_secs(5);

/// The nonce of a health check's `Ping`. A seed answers it with the readiness that an operator needs, which is stricter
/// than the readiness that other nodes need.
pub const HEALTH_CHECK_NONCE: u64 = 1;

/// The maximum number of members.
///
/// Each takes up to 54 bytes of [`VIEW_BYTES_MAX`], beside its tags.
pub const MEMBERS_MAX: usize = 25_000;

/// The maximum number of deaths in one log entry, so that their votes and jurors fit in a frame.
pub const DEATHS_PER_ENTRY_MAX: usize = 256;

/// How long a seed waits for a peer to acknowledge an observer's broadcast. The observer waits 5 s for the seed.
pub const RELAY_TIME_MAX: Duration = Duration::from_secs(4);

/// The maximum number of broadcasts that wait at a seed for an acknowledgement. A client has one at a time.
pub const RELAYS_MAX: usize = 1_024;

/// The maximum content of those broadcasts, in bytes. The seed keeps it for another peer, in case the first refuses.
pub const RELAY_BYTES_MAX: usize = 64 << 20;

/// The maximum number of a peer's links. Only JSON clients and overlay repairs exceed `--max-neighbours`.
pub const LINKS_MAX: usize = 256;

/// The maximum number of a node's connections, if the descriptor limit allows it.
///
/// It covers a session with every member, which is needed when one of three seeds is down, and 5,000 others.
pub const CONNECTIONS_MAX: usize = 30_000;

/// The maximum number of connections to `--consul`, if the descriptor limit allows it. Prometheus holds one for each
/// service, so this covers three such clients of 1,000 services.
pub const CONSUL_CONNECTIONS_MAX: usize = 4_096;

/// The longest wait of a blocking query on `--consul`. Consul's clients expect this value.
pub const CONSUL_WAIT_MAX: Duration = Duration::from_secs(600);

/// The maximum length of a `filter` on `--consul`, in bytes.
pub const CONSUL_FILTER_BYTES_MAX: usize = 4 << 10;

/// The maximum nesting of parentheses and `not` in such a filter.
pub const CONSUL_FILTER_DEPTH_MAX: usize = 32;

/// The maximum number of regular expressions in such a filter.
pub const CONSUL_FILTER_PATTERNS_MAX: usize = 8;

/// The memory for the rendered answers of `--consul`, in bytes. An answer takes about 1 KiB per instance.
pub const CONSUL_ANSWERS_BYTES_MAX: usize = 8 << 20;

/// The number of services without an instance whose index `--consul` remembers. It bounds the memory for names that
/// are used only once.
pub const CONSUL_VANISHED_SERVICES_KEPT: usize = 4_096;

/// The lowest descriptor limit at which a process starts. It covers the descriptors opened at startup, with a margin.
pub const DESCRIPTORS_MIN: u64 = 32;

/// The descriptors that accepted connections may not use, in addition to a quarter of the limit. They are reserved for
/// files, timers, the mesh, probes and status requests.
pub const DESCRIPTORS_RESERVED: u64 = 16;

/// The number of overflow connections that a node accepts at its connection limit, so that it still answers probes.
/// Each new one evicts the oldest. They use reserved descriptors.
pub const OVERFLOW_CONNECTIONS_MAX: usize = 8;

/// The maximum bytes queued on one connection. It fits the largest view several times. A slower reader is disconnected.
pub const OUTBOX_BYTES_MAX: usize = 32 << 20;

/// The bytes queued on a link at which the peer stops sending gossip on it.
///
/// It is half of the rumor cache, so the neighbour can still request most skipped rumors after it catches up.
pub const GOSSIP_BACKLOG_MAX: usize = 8 << 20;

/// The bytes queued on a link at which the peer holds back its own broadcasts. An estimate: two of the largest.
pub const BROADCAST_BACKLOG_MAX: usize = 2 << 20;

/// The maximum number of frames queued on one connection (an estimate).
pub const OUTBOX_FRAMES_MAX: usize = 16_384;

/// The number of a peer's unanswered requests for broadcasts to one neighbour, each for another origin.
pub const GOSSIP_REQUESTS_MAX: usize = 16;

// A congested link skips neither these requests nor the ends of their answers, so they must be far from filling it.
const _: () = assert!(2 * GOSSIP_REQUESTS_MAX < OUTBOX_FRAMES_MAX / 100);

/// The maximum number of inbound frames queued for the core, over all connections. TCP applies backpressure beyond it.
pub const INBOX_FRAMES_MAX: usize = 1_024;

/// The minimum average rate of a message that is under way, in bytes per second and connection.
pub const TRANSFER_RATE_MIN: u32 = 1 << 10;

/// How far a message that has begun to arrive may fall behind [`TRANSFER_RATE_MIN`]. Each KiB that has arrived adds a
/// second, up to [`WRITE_TIME_MAX`].
pub const FRAME_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a session or a request waits after the last progress of a transfer. Retransmissions on a congested link cause
/// pauses of seconds, and Linux closes the connection after this time.
pub const TRANSFER_PAUSE_MAX: Duration = Duration::from_secs(15);

/// How far the delivery of queued data may fall behind [`TRANSFER_RATE_MIN`].
pub const WRITE_TIME_MAX: Duration = Duration::from_secs(30);

/// The maximum number of concurrent TLS handshakes. Each costs 0.5 ms of CPU. A further one evicts an old one.
pub const HANDSHAKES_MAX: usize = 256;

/// The maximum duration of a TLS handshake: three round trips on a lossy link.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// The maximum time before a new connection must send its first frame. Legitimate clients send at once, or close at
/// once if they are JSON clients that probe.
pub const FIRST_FRAME_TIME_MAX: Duration = Duration::from_secs(10);

/// The maximum number of one peer's concurrent suspicions. The seeds' absence check detects any further deaths.
pub const SUSPICIONS_MAX: Knob<usize> = Knob::new("SUSPICIONS_MAX", 256);

/// The maximum number of one peer's concurrent probes. Further vote requests are left to other jurors.
pub const PROBES_MAX: Knob<usize> = Knob::new("PROBES_MAX", 256);

/// The maximum number of one seed's concurrent probes, including single-connection ones. It equals the ballot limit.
pub const SEED_PROBES_MAX: Knob<usize> = Knob::new("SEED_PROBES_MAX", 4_096);

/// The maximum number of joiners that a seed probes at once, and on which a leader holds ballots at once. Others wait.
///
/// This admits thousands per second on a LAN, and about 200 per second at 100 ms round trips. With a limit of 256,
/// 2,000 joiners on one machine were too busy to answer their probes, and none was admitted.
pub const JOINERS_PROBED_MAX: Knob<usize> = Knob::new("JOINERS_PROBED_MAX", 64);

/// The maximum number of one seed's forwarded requests that await the leader's answer: twice the ballot limit.
pub const FORWARDED_MAX: Knob<usize> = Knob::new("FORWARDED_MAX", 8_192);

/// The maximum number of open ballots at the leader: 64 registrations from each of 64 seeds.
pub const BALLOTS_MAX: Knob<usize> = Knob::new("BALLOTS_MAX", 4_096);

/// The longest pause tolerance. It equals the longest lease, so neither delays a failover by more.
pub const PAUSE_TOLERANCE_MAX: Duration = Duration::from_secs(60);

/// The number of deaths whose evidence the registry keeps.
pub const DEATHS_KEPT: usize = 1_000;

/// The maximum number of health warnings that a node tracks: about one per seed, and the node's own.
pub const WARNINGS_MAX: usize = 64;

/// The number of predecessor cluster IDs that a cluster keeps after recoveries with `--force-new-cluster`.
pub const PREDECESSORS_KEPT: usize = 16;

/// How long members get to rejoin after a restore, from the time at which the seeds can admit them. A member needs up to
/// 2 s to redial a seed and 3 s to give up its former cluster, or up to 5 s to repeat a rejected registration.
pub const REJOIN_TIME: Duration = Duration::from_secs(10);

/// How long the rejoin period lasts after the latest join. A large cluster needs more than
/// [`REJOIN_TIME`] to admit all its members. The value exceeds the longest delay before an advertisement is resent.
pub const REJOIN_QUIET_TIME: Duration = Duration::from_secs(3);

/// The longest rejoin period. It ends the period in a cluster whose members never stop joining.
pub const REJOIN_TIME_MAX: Duration = Duration::from_secs(60);

/// The least jump of the log index at a recovery or a restore. It exceeds the number of entries that only the lost seeds
/// may have had.
pub const SUCCESSOR_INDEX_GAP: u64 = 1_000_000;

/// The highest epoch at which a new or restored cluster may start. It leaves 7 * 10^12 entries below 2^53, above which
/// JSON readers lose precision.
pub const FIRST_EPOCH_MAX: u64 = 9_000_000_000_000_000;

/// The maximum size of a backup file, in bytes. The largest view and catalog take less than half of it.
pub const BACKUP_BYTES_MAX: usize = 64 << 20;

/// The number of addresses for which the registry keeps the admitting token: twice the member limit. Beyond it, the
/// registry drops the addresses of the token that expires first.
pub const ADMISSIONS_KEPT: usize = 2 * MEMBERS_MAX;

/// The number of former members' addresses that one reusable token keeps before each new address replaces the oldest.
/// A guess: more than a workload replaces while one of its members is cut off.
pub const FORMER_ADDRESSES_KEPT: usize = 1_000;

/// The number of current and former addresses of all reusable tokens together: twice the member limit.
pub const REUSABLE_ADDRESSES_KEPT: usize = 2 * MEMBERS_MAX;

/// How long no token admits the address of a member that was revoked without its token. A guess: long enough to stop
/// the process, and short enough for the next process that gets the address.
pub const ADDRESS_BAR_TIME: Duration = Duration::from_secs(600);

/// The number of barred addresses in the registry. Beyond it, the oldest bar ends early.
pub const BARS_KEPT: usize = 1_000;

/// The number of key rotations that a seed presents in a handshake. They cover years and take 1 KiB.
pub const KEY_CHANGES_KEPT: usize = 8;

/// The number of one seed's pending revocations, which lack a majority. Beyond it, the oldest is dropped and has to be
/// requested again.
pub const REVOCATIONS_KEPT: usize = 64;

/// The number of tombstones in the registry. They prevent a removed run ID from registering again.
pub const TOMBSTONES_KEPT: usize = 10_000;

/// The maximum bytes of tags in tombstones, by which operators recognise departed members (an estimate).
pub const TOMBSTONE_TAGS_BYTES_MAX: usize = 128 << 10;

/// The number of epochs whose creation time the registry keeps.
pub const EPOCHS_KEPT: usize = 10_000;

/// The maximum bytes of the view changes that a seed keeps, including tags. All of them must fit in one frame.
pub const CHANGES_BYTES_MAX: usize = 1 << 20;

/// The number of view changes that a seed keeps, to update a lagging session without the whole view.
pub const CHANGES_KEPT: Knob<usize> = Knob::new("CHANGES_KEPT", 10_000);

/// The number of rumor IDs that a peer remembers.
pub const RUMORS_MAX: Knob<usize> = Knob::new("RUMORS_MAX", 20_000);

/// The bytes of rumors that a peer keeps for neighbours that missed them.
pub const RUMOR_BYTES_MAX: Knob<usize> = Knob::new("RUMOR_BYTES_MAX", 16 << 20);

/// The maximum time that a peer remembers a rumor. Under heavy gossip, the oldest rumors are evicted sooner.
pub const RUMOR_AGE_MAX: Knob<Duration> = Knob::new("RUMOR_AGE_MAX", Duration::from_secs(120));

/// The number of rumors that a peer in a secure cluster holds until their origin appears in its view.
///
/// One neighbour may use an eighth of them, so that it cannot displace the rumors from the others.
pub const EARLY_RUMORS_MAX: usize = 256;

/// The number of departed members whose run IDs a peer keeps to verify their rumors.
pub const FORMER_MEMBERS_KEPT: usize = 1_024;

/// The number of broadcasting members whose sequence numbers a peer keeps: twice the member limit.
pub const ORIGINS_MAX: Knob<usize> = Knob::new("ORIGINS_MAX", 50_000);

/// The bytes of received gossip that one connection may queue for the core. A larger message is queued alone.
pub const INBOX_GOSSIP_BYTES_MAX: u32 = 256 << 10;

/// How long a leave waits for a neighbour to confirm the member's broadcasts.
pub const BROADCAST_FLUSH_TIME_MAX: Duration = Duration::from_secs(5);

/// The maximum number of rumor IDs in one exchange of recent gossip. At 32 bytes each, they fit in a frame.
pub const RECENT_MAX: Knob<usize> = Knob::new("RECENT_MAX", 10_000);

/// The maximum duration of a registration, from the request at a seed to its answer.
pub const REGISTRATION_TIME_MAX: Knob<Duration> = Knob::new("REGISTRATION_TIME_MAX", Duration::from_secs(10));

/// The maximum duration of a ballot, scaled by `--failure-timeout`.
///
/// It must cover the longest probe (1.5 s) and the reply, or no ballot on a silent member could finish.
pub const BALLOT_TIME_MAX: Knob<Duration> =
    Knob::new("BALLOT_TIME_MAX", Duration::from_secs(2)).at_least(Duration::from_millis(1_750));

/// The maximum time from a suspicion to the jury's decision, scaled by `--failure-timeout`.
pub const JURY_TIME_MAX: Knob<Duration> = Knob::new("JURY_TIME_MAX", Duration::from_secs(2));

/// The maximum age of a probe result when the leader proposes the death, scaled by `--failure-timeout`.
///
/// One seed may finish its probe at once while another takes 1.5 s. A lower limit could not combine their results.
pub const EVIDENCE_AGE_MAX: Knob<Duration> =
    Knob::new("EVIDENCE_AGE_MAX", Duration::from_secs(2)).at_least(Duration::from_millis(1_750));

/// How long a passed death ballot waits for other open ones, so that they share a log entry.
pub const DEATH_GATHER_TIME: Knob<Duration> = Knob::new("DEATH_GATHER_TIME", Duration::from_millis(30));

/// How long after a probe has finished a ballot may reuse its result.
pub const PROBE_REUSE_TIME: Knob<Duration> = Knob::new("PROBE_REUSE_TIME", Duration::from_millis(500));

/// The maximum duration of a graceful leave, from SIGTERM to the exit of the process.
pub const LEAVE_TIME_MAX: Knob<Duration> = Knob::new("LEAVE_TIME_MAX", Duration::from_secs(2));

/// The silence after which either end closes a native session, scaled by `--failure-timeout`.
pub const SESSION_SILENCE_MAX: Knob<Duration> = Knob::new("SESSION_SILENCE_MAX", Duration::from_secs(3));

/// How long a member may have no session with any seed before the seeds probe it, scaled by `--failure-timeout`.
pub const ABSENCE_TIME: Knob<Duration> = Knob::new("ABSENCE_TIME", Duration::from_secs(2));

/// The replacement for `ABSENCE_TIME` after a seed's start or an election, while members reopen their sessions.
pub const ABSENCE_GRACE: Knob<Duration> = Knob::new("ABSENCE_GRACE", Duration::from_secs(10));

/// The silence after which a seed probes a JSON member, and the interval between further probes.
pub const JSON_PROBE_EVERY: Knob<Duration> = Knob::new("JSON_PROBE_EVERY", Duration::from_secs(10));

/// The minimum interval between a seed's soft-state updates (sessions and links) to the leader.
pub const SOFT_STATE_EVERY: Knob<Duration> = Knob::new("SOFT_STATE_EVERY", Duration::from_millis(200));

/// The minimum interval between a seed's announcements that the state of its data directory has changed.
pub const DIRECTORY_INTERVAL_MIN: Knob<Duration> =
    Knob::new("DIRECTORY_INTERVAL_MIN", Duration::from_millis(100));

/// Returns the maximum interval between a seed's directory announcements, which also serve as heartbeats.
///
/// This is not a separate knob, because a simulation could make it exceed `SEED_SILENCE_MAX`.
pub fn directory_interval_max() -> Duration {
    SEED_SILENCE_MAX.get() / 3
}

/// The silence after which a connected seed counts as unavailable for readiness and seed changes: three heartbeats.
pub const SEED_SILENCE_MAX: Knob<Duration> = Knob::new("SEED_SILENCE_MAX", Duration::from_secs(3));

/// How long a seed may lag behind the leader's commit index and still be ready.
pub const BEHIND_TIME_MAX: Knob<Duration> = Knob::new("BEHIND_TIME_MAX", Duration::from_secs(1));

/// How long a seed waits for the older of two processes with the same data directory to answer and prove it is alive.
pub const OLDER_RUN_TIME_MAX: Duration = Duration::from_secs(1);

/// How long an answer from the older of two processes with the same data directory proves that it is alive. The value
/// exceeds the longest delay before a seed dials again.
pub const OLDER_RUN_ANSWER_TTL: Duration = Duration::from_secs(3);

/// The hints (early notices of a suspicion) per second that a seed accepts from one peer.
pub const HINTS_PER_SECOND: Knob<u32> = Knob::new("HINTS_PER_SECOND", 10);

/// The reports, leaves and linearizable reads per second that a seed accepts on one session. It lets a peer report
/// `SUSPICIONS_MAX` members at once.
pub const REQUESTS_PER_SECOND: Knob<u32> = Knob::new("REQUESTS_PER_SECOND", 256);

/// The maximum rate of small queries on one session. `coterie watch` requests the evidence of each death, and all members
/// can die at once.
pub const LOOKUPS_PER_SECOND: u32 = 30_000;

/// The limit on lists and whole views per session and second. Each costs time for every member, and a client that wants
/// every change gets pushes.
pub const VIEWS_PER_SECOND: Knob<u32> = Knob::new("VIEWS_PER_SECOND", 10);

/// How long a peer keeps a `Hello` from an address that is not in its view yet.
pub const HELLO_WAIT_MAX: Knob<Duration> = Knob::new("HELLO_WAIT_MAX", Duration::from_secs(2));

/// The number of messages that a peer holds for one connection with a pending `Hello` (an estimate).
pub const HELD_MAX: Knob<usize> = Knob::new("HELD_MAX", 64);

/// The bytes that a peer holds for all connections with a pending `Hello`: a few of the largest messages.
pub const HELD_BYTES_MAX: Knob<usize> = Knob::new("HELD_BYTES_MAX", 8 << 20);

/// How long a new member waits for its remaining seed sessions before it counts as joined.
pub const JOIN_WAIT_MAX: Knob<Duration> = Knob::new("JOIN_WAIT_MAX", Duration::from_secs(5));

/// The maximum size of a jury, including the suspecting peer.
pub const JURY_MAX: Knob<usize> = Knob::new("JURY_MAX", 7);

/// How long after its timeout a probe may finish and still be evidence of a death. A later result means that the prober
/// stalled.
///
/// The value is an estimate: many times the worst scheduling delay, and a quarter of `EVIDENCE_AGE_MAX`.
pub const PROBE_LATE_MAX: Knob<Duration> = Knob::new("PROBE_LATE_MAX", Duration::from_millis(500));

/// The maximum bytes of one Raft append. Larger batches are split, because an append with the evidence of many deaths
/// would exceed the frame limit and stop replication.
pub const APPEND_BYTES_MAX: usize = 256 << 10;

/// The bytes of a snapshot that may await an acknowledgement.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

// ---- large views ----

/// The maximum size of a view or a catalog that a client accepts from a seed, in bytes. Only a cluster with large views
/// exceeds [`MESSAGE_BYTES_MAX`].
pub const LARGE_MESSAGE_BYTES_MAX: usize = 10 << 20;

/// The size of the longest message that a seed compresses, and so the most that a compressed one may expand to. It covers
/// the view of 10,000 members with 200 bytes of tags. A longer one would keep the seed from its sessions for too long.
pub const COMPRESSED_MESSAGE_BYTES_MAX: usize = 4 << 20;

// A joiner receives the instances, the catalog and the view at once.
const _: () = assert!(3 * LARGE_MESSAGE_BYTES_MAX < OUTBOX_BYTES_MAX);

/// Replaces [`VIEW_BYTES_MAX`] with large views. It fits [`MEMBERS_MAX`] members with full allowances and a full pool.
pub const LARGE_VIEW_BYTES_MAX: usize = 10_000_000;

/// Replaces [`INSTANCES_MAX`] with large views: four for each member.
pub const LARGE_INSTANCES_MAX: usize = 4 * INSTANCES_MAX;

/// Replaces [`ALL_INSTANCE_BYTES_MAX`] with large views. It grows with the number of instances.
pub const LARGE_ALL_INSTANCE_BYTES_MAX: usize = 4 * ALL_INSTANCE_BYTES_MAX;

/// The use of a limit of the view or the catalog at which a seed has a health warning, in percent (an estimate).
pub const CAPACITY_WARNING_PERCENT: usize = 90;

// ---- shards ----

/// The maximum number of shards. A full assignment scores every shard against every member.
pub const SHARDS_MAX: u32 = 65_536;

// ---- elections ----

/// The maximum length of an election's name, in bytes. It is that of a DNS label.
pub const ELECTION_NAME_BYTES_MAX: usize = 63;

/// The maximum number of campaigns that one member runs at a time. Each update lists all of them.
pub const CAMPAIGNS_PER_MEMBER_MAX: usize = 64 * CANDIDATES_PER_PROGRAM_MAX;

/// The maximum number of one program's candidates in elections, and of those in shard groups.
pub const CANDIDATES_PER_PROGRAM_MAX: usize = 32;

/// The number of campaigns that every member may have, and that of candidacies. Below cluster version 9, it may have no more.
pub const GUARANTEED_CANDIDATES: usize = 32;

/// The number of campaigns in all elections, above which no member gets more than [`GUARANTEED_CANDIDATES`].
pub const ALL_CAMPAIGNS_MAX: usize = 65_536;

/// The maximum number of elections with a candidate. A new session receives all leaders in one message.
pub const ELECTIONS_MAX: usize = 4_096;

/// The same limit below cluster version 9, where every member receives all leaders whenever one changes.
pub const EIGHTH_ELECTIONS_MAX: usize = 256;

/// The maximum number of peers in a row that inherit the same work within a lease of each other. Each of them keeps unclaimed
/// work for a whole renewal, so a crash loop would otherwise block that work for good.
pub const INHERITANCES_IN_A_ROW_MAX: u32 = 8;

/// The maximum size of a program's name, address and optional fields, in bytes.
pub const PROGRAM_BYTES_MAX: usize = 384;

const _: () = assert!(ELECTIONS_MAX * (ELECTION_NAME_BYTES_MAX + 64 + PROGRAM_BYTES_MAX) < FRAME_BYTES_MAX);

/// The maximum number of waiting candidates that a seed lists for one election, and for each when it lists all.
pub const LISTED_WAITING_MAX: (usize, usize) = (1_024, 8);

/// The maximum size of the programs in one list of candidates, in bytes. Further candidates are listed without theirs.
pub const LISTED_PROGRAM_BYTES_MAX: usize = 1 << 20;

/// The maximum number of shards in one shard group. A new subscriber receives all their owners in one message.
pub const GROUP_SHARDS_MAX: u32 = 16_384;

/// The maximum number of shards in all shard groups together. Each takes up to 40 bytes in a snapshot.
pub const ALL_GROUP_SHARDS_MAX: u32 = 131_072;

/// The maximum number of shard groups. It bounds the series of their metrics.
pub const SHARD_GROUPS_MAX: usize = 256;

/// The maximum number of one member's candidacies in shard groups. Each update lists all of them.
pub const CANDIDACIES_PER_MEMBER_MAX: usize = 256;

/// The maximum number of candidacies in all shard groups together. An operator receives all of them in one message.
pub const ALL_CANDIDACIES_MAX: usize = 32_768;

/// The maximum number of shards that one update releases. It keeps a log entry as small as one with tags.
pub const RELEASES_PER_UPDATE_MAX: usize = 1_024;

/// The maximum number of shards that one member declines, in all its groups. It suffices for the largest group.
pub const DECLINED_SHARDS_MAX: usize = GROUP_SHARDS_MAX as usize;

/// The maximum number of topics to which one session subscribes.
pub const SUBSCRIPTIONS_MAX: usize = 224 + CANDIDACIES_PER_MEMBER_MAX;

/// The maximum number of whole topics that a seed sends on one session per second. Further subscriptions wait.
pub const WHOLE_TOPICS_PER_SECOND: u32 = 64;

/// The maximum number of whole topics that a seed sends to all non-members together per second (an estimate).
pub const NON_MEMBER_TOPICS_PER_SECOND: u32 = 256;

/// The time after which a requested release of a shard counts as hanging, and causes a health warning.
pub const RELEASE_WARNING_AFTER: Duration = Duration::from_secs(30);

/// How long the seeds keep a shard group or an election whose last candidate has failed, so that operators see its outage.
pub const EMPTY_GROUP_KEPT_FOR: Duration = Duration::from_secs(3_600);

/// The default time without a renewal after which an HTTP client's candidate ends. It equals the default lease, so a client
/// survives the same pause as a member.
pub const HTTP_CANDIDATE_TTL: Duration = Duration::from_secs(10);

/// The longest renewal under the default TTL. The successor of a killed client may wait for that long.
pub const HTTP_CANDIDATE_RENEWAL: Duration = Duration::from_millis(4_500);

/// The times that an HTTP client may choose instead. They are those of a lease.
pub const HTTP_CANDIDATE_TTL_RANGE: std::ops::RangeInclusive<Duration> = LEASE_RANGE;

/// The number of members that can name one peer as their witness. Each takes two of the peer's descriptors.
pub const WITNESSED_MEMBERS_MAX: usize = 1_024;

// ---- services ----

/// The maximum length of a service's name, in bytes. It is that of a DNS label.
pub const SERVICE_NAME_BYTES_MAX: usize = 63;

/// The maximum number of services of one member. Each update lists all of them.
pub const SERVICES_PER_MEMBER_MAX: usize = 32;

/// The maximum number of instances of all services together: one for each member.
///
/// An instance takes up to 68 bytes and a member up to 42, so the whole catalog fits in [`MESSAGE_BYTES_MAX`].
pub const INSTANCES_MAX: usize = MEMBERS_MAX;

/// The maximum length of a registered instance's ID, in bytes.
pub const INSTANCE_ID_BYTES_MAX: usize = 255;

/// The maximum size of one registered instance with its tags and metadata, in bytes.
pub const INSTANCE_BYTES_MAX: usize = 8 << 10;

/// Replaces [`INSTANCE_BYTES_MAX`] in Consul's API. Some frameworks add a tag for each method.
pub const CONSUL_INSTANCE_BYTES_MAX: usize = 32 << 10;

/// The maximum number of registered instances of one member.
pub const INSTANCES_PER_MEMBER_MAX: usize = 128;

/// The maximum size of one member's registered instances, in bytes. Each change of health sends all of them.
pub const INSTANCE_BYTES_PER_MEMBER_MAX: usize = 64 << 10;

/// The maximum size of all registered instances, in bytes. With 42 bytes per member, they fit in [`MESSAGE_BYTES_MAX`].
pub const ALL_INSTANCE_BYTES_MAX: usize = 2_000_000;

/// The maximum number of checks among a peer's HTTP registrations. Each may hold a socket.
pub const CHECKS_PER_MEMBER_MAX: usize = 512;

/// The maximum size of one such check as JSON, in bytes. All of them fit well into a file that the peer can read.
pub const CHECK_BYTES_MAX: usize = 8 << 10;

/// The maximum number of headers of an HTTP check.
pub const CHECK_HEADERS_MAX: usize = 32;

/// The number of bytes that a peer keeps of a check's last result.
pub const CHECK_OUTPUT_BYTES_MAX: usize = 4 << 10;

/// The maximum length of the reason for a maintenance mode, in bytes.
pub const DRAIN_REASON_BYTES_MAX: usize = 1 << 10;

/// The maximum number of files in `--services-dir`. It allows one for each instance and each check.
pub const DEFINITION_FILES_MAX: usize = 1_024;

/// The maximum size of those files together, in bytes. The peer reads them every second.
pub const DEFINITION_BYTES_MAX: usize = 1 << 20;

/// The maximum length of the reason why an instance is not healthy, in bytes.
pub const HEALTH_REASON_BYTES_MAX: usize = 64;

/// The number of registered instances, and of advertised services, above which the seeds store no further reason. With
/// that many reasons, the largest catalog still fits in [`LARGE_MESSAGE_BYTES_MAX`].
pub const INSTANCES_WITH_REASONS_MAX: usize = 16_384;

const _: () = assert!(
    LARGE_ALL_INSTANCE_BYTES_MAX
        + 42 * MEMBERS_MAX
        + INSTANCES_WITH_REASONS_MAX * (HEALTH_REASON_BYTES_MAX + 4)
        < LARGE_MESSAGE_BYTES_MAX
);

// ---- the history of events ----

/// The maximum length of one claim that a member attaches to an update, in bytes.
pub const CLAIM_BYTES_MAX: usize = 200;

/// The maximum length of the reason of `coterie drain`, in bytes. It shares a claim with the requester.
pub const OPERATOR_REASON_BYTES_MAX: usize = 80;

/// How long a member accepts a permit after it has sent the challenge. A seed may take 10 s to find a quorum.
pub const CHALLENGE_TIME_MAX: Duration = Duration::from_secs(30);

/// The number of health warnings that a member reports to the seeds.
pub const REPORTED_WARNINGS_MAX: usize = 8;

/// The maximum length of each, in bytes.
pub const REPORTED_WARNING_BYTES_MAX: usize = 200;

/// The maximum number of claims of one update.
pub const CLAIMS_MAX: usize = 32;

// ---- tokens ----

/// The maximum size of a token's name and scope together, in bytes. It fits about 200 short names.
pub const SCOPE_BYTES_MAX: usize = 4 << 10;

/// The maximum size of the scopes of all tokens that have members, in bytes. Every snapshot holds them.
pub const ALL_SCOPE_BYTES_MAX: usize = 2 << 20;

/// The number of tokens without a member that the registry keeps. It evicts the one that expires first.
pub const IDLE_TOKENS_KEPT: usize = 256;

/// The number of tokens that the seeds record without a join, and also of those that outlive their signer. Beyond it, they
/// drop the token that expires first. A record has at most `SCOPE_BYTES_MAX` of rights.
pub const TOKEN_RECORDS_KEPT: usize = 1_024;

/// The number of addresses for which the registry keeps a renewed token: twice the member limit. Beyond it, the registry
/// evicts the record of a former member.
pub const RENEWALS_KEPT: usize = 2 * MEMBERS_MAX;

/// The maximum number of open ballots on renewed tokens. A ballot takes one round trip, and further members retry.
pub const RENEWAL_BALLOTS_MAX: usize = 256;
