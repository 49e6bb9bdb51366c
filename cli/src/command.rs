//! The command-line grammar of `coterie`, and the dispatch to each command.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use coterie_common::PublicKey;
use coterie_common::identity::seed_list::canonical;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;
use coterie_common::net::process::{block_on, exit};
use coterie_common::wire::message::SeedChange;
use coterie_peer::tokio_shell::PeerArgs;
use coterie_seed::tokio_shell::SeedArgs;

use crate::backup::BackupCommand;
use crate::change_member::{DrainArgs, TagArgs, drain, tag};
use crate::doctor::{DoctorArgs, doctor};
use crate::elections::{ElectionsArgs, elections};
use crate::explain::{DeathFormat, DeathSelector, explain};
use crate::history::HistoryArgs;
use crate::init::InitArgs;
use crate::keygen::keygen;
use crate::lead::{LeadArgs, lead};
use crate::manual;
use crate::members::{MembersArgs, members};
use crate::reach::reach;
use crate::revoke::{revoke, revoke_listed_token, revoke_member_only, revoke_name};
use crate::rtt::rtt;
use crate::seed_client::{self, AnySeed};
use crate::services::{ServicesArgs, services};
use crate::shards::{ShardsArgs, shards};
use crate::share;
use crate::status::{StatusArgs, status};
use crate::token::TokenArgs;
use crate::tokens::{TokensArgs, tokens};
use crate::top::top;
use crate::up::{self, UpArgs};
use crate::versions::{UpgradeArgs, upgrade};
use crate::watch::watch;

/// Cluster membership with fast failure detection
///
/// Seeds keep the member list with Raft. Peers are the members: they gossip, watch their neighbours and report
/// suspected failures. The seeds probe a suspect and remove it only by a majority vote.
///
/// Exit status: 0 on success or after a graceful shutdown, 1 after a failure at run time, 2 for a usage or
/// configuration error. Errors are written to stderr, one line each.
#[derive(Parser, Debug)]
#[command(name = "coterie", version, after_help = "Example:\n  coterie up")]
#[command(help_template = crate::help::template(&Command::augment_subcommands(clap::Command::new(""))))]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// A parsed command. `--help` lists the commands in this order, under the headings of `help`.
#[derive(Subcommand, Debug)]
#[allow(missing_docs, reason = "the flattened `AnySeed` documents its own options")]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub enum Command {
    /// Run a demo cluster on this machine
    ///
    /// Starts each seed and peer as a separate process on 127.0.0.1 and prints the address of the cluster's web page.
    /// The seed list, event logs and data directories are kept in --dir. If that directory already holds a cluster,
    /// the command resumes it with the same nodes and ports. All nodes stop when the command exits.
    ///
    /// On a terminal, the command shows a live table of the nodes and a prompt. Type help at the prompt for the
    /// commands that kill, pause and restart nodes. If stdin or stdout is not a terminal, it prints events as lines.
    ///
    /// Each peer serves a socket in --dir, such as p1.sock, for programs that use the Go or Node package or HTTP.
    /// To run tests against a new cluster, add their command, as in `coterie up -- go test ./...`.
    ///
    /// Exits with status 1 if the cluster does not form within 30 seconds or before --for expires.
    #[command(after_help = "Example:\n  coterie up --peers 9 --kill-after 5s --for 20s")]
    Up(UpArgs),
    /// Write the files of a production cluster
    ///
    /// Writes one bundle for each seed, one for all peers and one for the first operator. The cluster is secure, has
    /// leases of 10 s, and saves a backup every night. Each bundle has a script that installs it on a host with the
    /// Debian package. The directory `keys` gets a copy of every seed's key. See docs/start/production.md.
    ///
    /// The command needs no network, and overwrites nothing.
    #[command(after_help = "Example:\n  coterie init 10.0.0.1=a 10.0.0.2=b 10.0.0.3=c --operator alice")]
    Init(InitArgs),
    /// Run a seed, one of the nodes that keep the member list
    ///
    /// Seeds replicate the member list with Raft, admit peers, probe suspects and vote on removals. The seed's address
    /// must be in the seed list. A new cluster bootstraps when every seed in the list is running. After that it needs
    /// a majority of the seeds.
    ///
    /// The seed shuts down gracefully, with exit status 0, on SIGINT or SIGTERM or when it is removed from the cluster.
    #[command(after_help = "Example:\n  coterie seed 127.0.0.1 5011")]
    Seed(SeedArgs),
    /// Run a peer, a member of the cluster
    ///
    /// A peer registers with the seeds in the seed list, links to some other peers, forwards their broadcasts and
    /// reports neighbours that it suspects of having failed.
    ///
    /// On SIGINT or SIGTERM the peer leaves the cluster gracefully and exits with status 0.
    ///
    /// With a COMMAND after `--`, the peer runs it as its child and exits with its status. If the command fails, the
    /// cluster records a death. On SIGINT or SIGTERM the peer first drains, and then stops the command. See
    /// docs/integrate/wrap.md.
    #[command(after_help = "Example:\n  coterie peer 127.0.0.1 6001")]
    Peer(PeerArgs),
    /// Run a command only while this member leads an election
    ///
    /// Joins the cluster, campaigns, and starts the command when it leads. The command finds the fencing token in
    /// COTERIE_LEAD_TOKEN. It is killed with its descendants when leadership is lost or this process dies. See
    /// docs/integrate/lead.md.
    ///
    /// Signals are forwarded to the command. When the command exits, this process resigns, leaves the cluster and exits
    /// with the command's status.
    ///
    /// Without a seed list in the current directory, the command uses seeds.csv and join.token in /etc/coterie.
    #[command(after_help = "Example:\n  coterie lead scheduler -- ./scheduler --verbose")]
    Lead(LeadArgs),
    /// List the members
    ///
    /// Prints one seed's view: the epoch, and each member's address, incarnation, degree (number of links) and tags.
    /// The table marks a member in maintenance mode as `draining`, and one that the seeds cannot reach as
    /// `unreachable` while its removal waits for its lease or pause tolerance. If the seed is out of sync with the
    /// cluster, a warning on stderr says for how long.
    #[command(after_help = "Example:\n  coterie members --tag role=cache --format json")]
    Members(MembersArgs),
    /// List the instances of services
    ///
    /// Prints one line per instance: the service, its address, its member, whether it is healthy, whether it or its
    /// member is draining, any ID, weight, tags and metadata of its own, and the member's tags. A service without
    /// instances is not an error. If the seed is out of sync with the cluster, a warning on stderr says for how long.
    #[command(after_help = "Example:\n  coterie services web --format json")]
    Services(ServicesArgs),
    /// List the leaders of the elections
    ///
    /// Prints one line per election that has a leader: the leader's address, incarnation and fencing token, and its
    /// `name` tag if it has one. A named election without a candidate has `leader=none`, which is not an error.
    ///
    /// The text also lists an election whose last candidate has failed, as `stopped`. It marks a leader that the seeds
    /// cannot reach as `unreachable`. If the seed is out of sync with the cluster, a warning on stderr says for how
    /// long.
    #[command(after_help = "Example:\n  coterie elections scheduler --format json")]
    Elections(ElectionsArgs),
    /// List the shard groups, their candidates, or the owners of their shards
    ///
    /// Prints one line per group: its numbers of shards, candidates, shards without an owner, and shards that wait for
    /// their release. With GROUP, adds one line per candidate. The word `hanging` marks a release that has waited for
    /// 30 seconds. With --owners, --shard or --key, prints one line per shard: its owner and its fencing token.
    ///
    /// The word `failing` marks work that fails repeatedly, `unreachable` a member that the seeds cannot reach, and
    /// `stopped` a group whose last candidate has failed.
    ///
    /// A group that does not exist is not an error. If the seed is out of sync with the cluster, a warning on stderr
    /// says for how long.
    #[command(after_help = "Example:\n  coterie shards jobs --key customer-17")]
    Shards(ShardsArgs),
    /// Print membership changes as they happen
    ///
    /// Prints the current epoch and member count, then one line for each join, leave, death and change of tags. A
    /// timeline of the detection follows each death.
    ///
    /// If the seed fails, the command tries the other seeds until one answers, then prints the changes that it missed.
    /// It exits with status 1 if no seed answers at the start.
    #[command(after_help = "Example:\n  coterie watch --seed 127.0.0.1:5011 --for 1m")]
    Watch {
        #[command(flatten)]
        seed: AnySeed,
        /// Exit after this time, such as 30s or 1m [default: run until interrupted]
        #[arg(long = "for", value_name = "TIME", value_parser = parse_duration, help_heading = "Output")]
        limit: Option<Duration>,
    },
    /// Show a live overview of the seeds and members
    ///
    /// For each seed, shows its epoch, open sessions, health score (1 is healthy, 8 is the worst), probes in progress,
    /// Raft role and health warnings. For each member, shows its incarnation, number of links and tags. The services,
    /// elections and shard groups stand in between, and a banner names the cluster's most urgent problem.
    ///
    /// The screen refreshes every second. Type quit or press Ctrl-C to exit. If stdin or stdout is not a terminal, the
    /// command prints the overview once.
    #[command(after_help = "Example:\n  coterie top")]
    Top {
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Show one seed's state, health warnings and counters
    ///
    /// Prints the leader, the Raft term and log position, the seeds and how many voters are available, the cluster ID,
    /// the epoch, any health warnings, the state of services, elections and shard groups, and the counters. The exit
    /// status is 0 whenever a seed answers, even if it is unhealthy, unless you pass --require-leader. For a health check,
    /// use the --check option of the seed command.
    ///
    /// The last lines show the cluster version, and each seed's supported versions and release. For those the command
    /// queries every seed, even with --seed, and waits up to one second.
    #[command(after_help = "Example:\n  coterie status --seed 127.0.0.1:5011")]
    Status(StatusArgs),
    /// Show why a member died, or why anything else has changed
    ///
    /// For a service, an election, a shard group or the cluster, prints one line per event: its time, its epoch, its cause, and the actor if the seeds
    /// know one.
    ///
    /// Otherwise prints the timeline of a death: the first suspicion, the votes of the jurors (the peers asked to check the suspect), the
    /// ballot (the seeds' vote), each seed's probe result, and when each node learned of the death. Times are
    /// milliseconds since the first step. The timeline omits the delay between the report and the ballot, because
    /// different hosts' clocks record the two.
    ///
    /// Exits with status 1 if no seed has a record of the death.
    #[command(after_help = "Example:\n  coterie explain --election cron --since 12h")]
    Explain {
        /// The death: a member's address, an incarnation, a `name` tag, a node name from `coterie up` such as p3, or `last`
        #[arg(value_name = "WHICH", default_value = "last")]
        death: DeathSelector,
        /// Output format
        #[arg(long, value_name = "FORMAT", default_value = "text", help_heading = "Output")]
        format: DeathFormat,
        #[command(flatten)]
        seed: AnySeed,
        #[command(flatten)]
        history: HistoryArgs,
    },
    /// Check that every node is reachable from this host and ready
    ///
    /// Gets the seeds and members from one seed, pings each of them on its cluster port, and lists those that do not
    /// answer or are not ready. Exits with status 1 if it lists any.
    #[command(after_help = "Example:\n  coterie reach")]
    Reach {
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Measure the round-trip time between two members
    ///
    /// Asks each of the two members to ping the other, and prints both results in milliseconds. A member that uses the
    /// JSON protocol cannot take this measurement, so its direction is skipped.
    #[command(after_help = "Example:\n  coterie rtt 10.0.0.7:6001 10.0.0.8:6001")]
    Rtt {
        /// The first member: an address, a `name` tag, or a node name from `coterie up` such as p3
        from: String,
        /// The second member
        to: String,
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Check this host, the seed list and the seeds for common problems
    ///
    /// On this host, checks the open-file limit, permission to send ICMP, whether a seed's port is in the ephemeral
    /// range, and how seed names resolve. For each seed, checks that it answers, has no health warnings, is in the same
    /// cluster as the others, agrees with the seed list, and has a clock within one second of this host's.
    ///
    /// Exits with status 1 if a check fails. A fact that several checks find gets one FAIL line. The command then prints
    /// the other problems from the seeds' list, each with its age and the next step. An outage or a warning gets a WARN
    /// line and does not affect the status.
    ///
    /// So does a token without a scope in a cluster that has scoped tokens, a token in use that expires within 7 days or
    /// has lost its signer, and a token whose members hold 90% of a quota.
    #[command(after_help = "Example:\n  coterie doctor --config config.csv")]
    Doctor(DoctorArgs),
    /// Broadcast a message to all peers
    ///
    /// Sends the message to a seed, which passes it to one peer for broadcast. The command prints that peer's address
    /// when the peer has the message, and does not wait for delivery. It fails if the peer does not acknowledge the
    /// message within 4 s; the peer may then still broadcast it.
    #[command(after_help = "Example:\n  coterie send hello")]
    Send {
        #[command(flatten)]
        seed: AnySeed,
        /// The message; several words are joined with spaces
        #[arg(required = true)]
        words: Vec<String>,
    },
    /// Put a member or a whole host into maintenance mode, or end it
    ///
    /// A draining member stays in the cluster, but clients no longer choose its services. The mode ends with --undo or
    /// when the member's process restarts. The command returns when the change is committed. It lists the member's
    /// campaigns, which continue unless you pass --resign.
    ///
    /// A draining member also hands over the shards that it owns in shard groups. The command waits until they have
    /// moved, and exits with status 1 if that takes longer than --timeout.
    ///
    /// The command connects to the member's cluster port. In a secure cluster it needs a token from
    /// `coterie token --drain`, or the key file of any seed. In an insecure cluster, a member by default accepts the
    /// request only from its own host or a seed's host (see the peer's --accept-changes-from option).
    #[command(after_help = "Example:\n  coterie drain 10.0.0.7:6001")]
    Drain(DrainArgs),
    /// Set or remove tags of a running peer
    ///
    /// The peer keeps its other tags. The change outlasts a restart, unless the peer then has another --tag for that key.
    /// The command returns when the change is committed.
    ///
    /// The access rules are those of the drain command. In a secure cluster the peer must also run with
    /// --accept-tag-changes.
    #[command(after_help = "Example:\n  coterie tag 10.0.0.7:6001 role=canary --remove zone")]
    Tag(TagArgs),
    /// Add a seed to a running cluster
    ///
    /// Run this command first. Then start the new seed with a seed list that names all seeds, including itself. It
    /// becomes a voter once it is running.
    ///
    /// By default a seed accepts this request only from its own host (see the seed's --changes-from option). In a
    /// secure cluster the command also needs that seed's key file. If the answer is lost, the command exits with status
    /// 1, but the change may still take effect.
    #[command(after_help = "Example:\n  coterie seed-add 127.0.0.1:5014")]
    SeedAdd {
        /// Address of the new seed
        #[arg(value_name = "IP:PORT", value_parser = canonical)]
        address: String,
        /// Public key of the new seed in a secure cluster [default: its key in the seed list]
        #[arg(long, help_heading = "Security")]
        key: Option<PublicKey>,
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Remove a seed from a running cluster
    ///
    /// The removed seed shuts down gracefully when it learns of the change. The cluster rejects the request if the
    /// remaining seeds would have no quorum. In a secure cluster, the tokens that the seed has signed end, unless you pass
    /// --keep-tokens. The command names those that the cluster knows, on stderr.
    ///
    /// By default a seed accepts this request only from its own host (see the seed's --changes-from option). In a
    /// secure cluster the command also needs that seed's key file. If the answer is lost, the command exits with status
    /// 1, but the change may still take effect.
    #[command(after_help = "Example:\n  coterie seed-remove 127.0.0.1:5013")]
    SeedRemove {
        /// Address of the seed to remove
        #[arg(value_name = "IP:PORT", value_parser = canonical)]
        address: String,
        /// Keep the seed's tokens valid if `coterie tokens` lists them; omit this if its key was stolen
        ///
        /// The removed key cannot sign any further token.
        #[arg(long, help_heading = "Security")]
        keep_tokens: bool,
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Replace a seed that lost its data directory
    ///
    /// Run this command first. Then start the seed at the same address with an empty data directory. It becomes a voter
    /// again once it is running. The other seeds must have a quorum.
    ///
    /// By default a seed accepts this request only from its own host (see the seed's --changes-from option). In a
    /// secure cluster the command also needs that seed's key file. If the answer is lost, the command exits with status
    /// 1, but the change may still take effect.
    #[command(after_help = "Example:\n  coterie seed-replace 127.0.0.1:5013")]
    SeedReplace {
        /// Address of the seed to replace
        #[arg(value_name = "IP:PORT", value_parser = canonical)]
        address: String,
        /// Replace the seed even if it is healthy; it then shuts down, and its data directory cannot be used again
        #[arg(long, help_heading = "Recovery")]
        force: bool,
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Check whether a seed can be stopped now without ending the quorum or any work
    ///
    /// The seeds answer from their present connections, and from the leases that they renew for the leaders and the shard
    /// owners. The exit status is 0 if the seed can be stopped. It is 1 if it cannot, and the message names the work that
    /// would stop. A cluster of one or two seeds can spare none. The answer reserves nothing, so stop one seed at a time.
    #[command(after_help = "Example:\n  coterie seed-can-stop 127.0.0.1:5013")]
    SeedCanStop {
        /// Address of the seed, as in the seed list
        #[arg(value_name = "IP:PORT", value_parser = canonical)]
        address: String,
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Save, verify or restore a backup of the cluster
    ///
    /// A backup holds what members cannot bring back by rejoining: the epoch, the used and revoked tokens, the longest
    /// lease and the cluster version. See docs/operate/backup.md.
    #[command(subcommand, after_help = "Example:\n  coterie backup save cluster.backup")]
    Backup(BackupCommand),
    /// Raise the cluster version after all seeds run a new release
    ///
    /// The upgrade is permanent: afterwards a seed release that does not support the new version cannot be put back.
    /// The command exits with status 1, and names the seeds, while a seed is unreachable from this host or does not
    /// support the version. Members of the previous release keep working and do not block the upgrade; the command lists
    /// them. If the cluster already has the version, the command succeeds and changes nothing.
    ///
    /// By default a seed accepts this request only from its own host (see the seed's --changes-from option). In a
    /// secure cluster the command also needs that seed's key file. A dry run checks neither. If the answer is lost, the
    /// command exits with status 1, but the change may still take effect.
    #[command(after_help = "Example:\n  coterie upgrade --dry-run")]
    Upgrade(UpgradeArgs),
    /// Generate seed keys and a join token for a secure cluster
    ///
    /// Generates a key for each seed in the seed list that has none. Each private key is written beside the list, to a
    /// file such as seed_10.0.0.1_5011.key, and each public key is added to the list in the key column. The list must
    /// be in CSV format.
    ///
    /// A seed list with keys makes the cluster secure: connections use TLS, votes are signed, and peers need a join
    /// token by default. Copy the list to every node, and each key file to its own seed only.
    ///
    /// If the list had no keys, the command also writes join.token beside it, unless that file exists. The token admits
    /// any number of members for 365 days. Copy it beside each peer's list, where the peer finds it.
    #[command(after_help = "Example:\n  coterie keygen --config config.csv")]
    Keygen {
        /// Seed list file [default: config.csv, config.txt or config.json in the current directory]
        #[arg(long, value_name = "FILE", env = "COTERIE_CONFIG", help_heading = "Security")]
        config: Option<PathBuf>,
        /// Rotate the key of this seed
        ///
        /// Run this where the seed's key file is, then restart the seed. The list may also be in /etc/coterie. The old key signs the new one, so nodes with
        /// an older seed list accept it. Join tokens signed with the old key admit no
        /// new members afterwards.
        #[arg(long, value_name = "IP:PORT", value_parser = canonical, help_heading = "Security")]
        exchange: Option<String>,
        /// Write the keys and an updated copy of the seed list to this directory, and leave the original as is
        #[arg(long, value_name = "DIR", help_heading = "Output")]
        to: Option<PathBuf>,
    },
    /// Create a token for a secure cluster, or explain one
    ///
    /// Signs a token with a seed's private key. Pass the token to peers with --token-file. An address that the token has
    /// admitted can rejoin with it even after the token expires.
    ///
    /// The command also asks the seeds to record the token, so that `coterie tokens` lists it before its first use. If that
    /// fails within 5 seconds, the command still succeeds. With --to or on a terminal, it says so on stderr.
    ///
    /// A token without a scope lets its members do everything. With any option under Scope, it allows only what those
    /// options name.
    ///
    /// The options under Operator create a token for a person or a job.
    #[command(
        after_help = "Example:\n  coterie token --key-file seed_10.0.0.1_5011.key --uses 6 --to join.token"
    )]
    Token(TokenArgs),
    /// List the tokens that a secure cluster has seen
    ///
    /// Prints each token's ID, name, rights, state, expiry, uses, number of members and signer. For a scoped token it
    /// adds the scope, and the usage of its quotas. The output never contains a token.
    ///
    /// The seeds learn of a token from `coterie token`, or else when it is first used or revoked. The command asks
    /// every seed, because only the contacted seed knows of a read. If some seeds do not answer, a warning on stderr
    /// names them.
    #[command(after_help = "Example:\n  coterie tokens team-a")]
    Tokens(TokensArgs),
    /// Revoke a member, a token or a person's tokens in a secure cluster
    ///
    /// A revoked member is removed and needs a new token to rejoin. The token that admitted it admits no new members.
    /// With --token or --token-id, only the token is revoked, and current members stay. With --keep-token, only the
    /// member is. The command first names the other members that could not rejoin after a restart.
    ///
    /// A majority of the seeds must each accept the request. Each needs its own key file, and by default accepts the
    /// request only from its own host, so repeat the command on other seeds' hosts until it succeeds. Until then it
    /// exits with status 1 and prints how many seeds are missing. If the member holds a lease, the command waits for
    /// the lease to expire.
    #[command(after_help = "Example:\n  coterie revoke 10.0.0.7:6001")]
    Revoke {
        /// The member: an address, a `name` tag, or a node name from `coterie up` such as p3
        #[arg(value_name = "MEMBER", required_unless_present_any = ["token", "token_id", "name"], conflicts_with = "token")]
        member: Option<String>,
        /// Revoke the join token in this file instead of a member
        #[arg(long, value_name = "FILE", help_heading = "Security")]
        token: Option<PathBuf>,
        /// Revoke the token with this ID, as `coterie tokens` lists it, instead of a member
        #[arg(long, value_name = "ID", conflicts_with_all = ["member", "token", "keep_token"])]
        #[arg(help_heading = "Security")]
        token_id: Option<String>,
        /// Revoke every token of this person or job that `coterie tokens` lists, instead of a member
        #[arg(long, value_name = "NAME", conflicts_with_all = ["member", "token", "token_id", "keep_token"])]
        #[arg(help_heading = "Security")]
        name: Option<String>,
        /// Remove the member, but let its token admit other addresses
        ///
        /// No token admits the member's address for 10 minutes. A holder of the token can still join from another
        /// address or port. Pass this option at every seed.
        #[arg(long, conflicts_with = "token", help_heading = "Security")]
        keep_token: bool,
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Make a directory writable by all users
    ///
    /// Creates the directory if necessary and, on Unix, sets its mode to 0777. The container image has no shell, so the
    /// Docker Compose demo uses this command to prepare the log directory for its unprivileged containers.
    #[command(after_help = "Example:\n  coterie share logs")]
    Share {
        /// The directory
        directory: PathBuf,
    },
    /// Print a shell completion script
    ///
    /// Writes the script to stdout. Save it where your shell looks for completions, or source it.
    #[command(after_help = "Example:\n  coterie completions bash")]
    Completions {
        /// The shell to generate the script for
        shell: Shell,
    },
    /// Print a man page
    ///
    /// Writes the page to stdout in roff format. To read it, pipe it to `man -l -`.
    #[command(after_help = "Example:\n  coterie man seed-add")]
    Man {
        /// The command to describe [default: the program as a whole]
        #[arg(value_name = "COMMAND")]
        page: Option<String>,
    },
}

impl Command {
    /// Runs the command and returns the process's exit code.
    pub fn execute(self) -> ExitCode {
        // This command starts nodes, and waits only for its own children.
        #[cfg(unix)]
        if matches!(self, Command::Up(_)) && coterie_supervision::child::is_init() {
            use coterie_supervision::child::{Terminal, exit_with, run_as_init};
            return exit_with("coterie", run_as_init(Terminal::Shared).map_err(Into::into));
        }
        let name = match self {
            Command::Seed(_) => "seed",
            _ => "coterie",
        };
        let result = match self {
            Command::Seed(args) => args.execute(),
            Command::Peer(args) => return args.execute_program(),
            Command::Lead(args) => return lead(args.with_default_files()),
            Command::Up(args) => return up::execute(args),
            Command::Init(args) => args.execute(),
            Command::Members(args) => block_on(members(args)),
            Command::Services(args) => block_on(services(args)),
            Command::Drain(args) => block_on(drain(args)),
            Command::Tag(args) => block_on(tag(args)),
            Command::Elections(args) => block_on(elections(args)),
            Command::Shards(args) => block_on(shards(args)),
            Command::Watch { seed, limit } => block_on(watch(seed, limit)),
            Command::Explain { death, format, seed, history } => {
                block_on(explain(seed, death, history, format))
            }
            Command::Top { seed } => block_on(top(seed)),
            Command::Reach { seed } => block_on(reach(seed)),
            Command::Rtt { from, to, seed } => block_on(rtt(seed, from, to)),
            Command::Doctor(args) => block_on(doctor(args)),
            Command::Send { seed, words } => block_on(seed_client::send(seed, words.join(" "))),
            Command::Status(args) => block_on(status(args)),
            Command::SeedAdd { address, key, seed } => change(seed, SeedChange::Add { address, key }),
            Command::Keygen { config, exchange, to } => {
                keygen(config.as_deref(), exchange.as_deref(), to.as_deref())
            }
            Command::Revoke { member: Some(member), keep_token: true, seed, .. } => {
                block_on(revoke_member_only(seed, member))
            }
            Command::Revoke { token_id: Some(id), seed, .. } => block_on(revoke_listed_token(seed, id)),
            Command::Revoke { name: Some(name), seed, .. } => block_on(revoke_name(seed, name)),
            Command::Revoke { member, token, seed, .. } => block_on(revoke(seed, member, token)),
            Command::Token(args) => args.execute(),
            Command::Tokens(args) => block_on(tokens(args)),
            Command::SeedRemove { address, keep_tokens: true, seed } => {
                change(seed, SeedChange::RemoveKeepingTokens(address))
            }
            Command::SeedRemove { address, seed, .. } => change(seed, SeedChange::Remove(address)),
            Command::SeedReplace { address, force, seed } => {
                change(seed, SeedChange::Replace { address, force })
            }
            Command::SeedCanStop { address, seed } => block_on(crate::can_stop::can_stop(seed, address)),
            Command::Backup(command) => command.execute(),
            Command::Upgrade(args) => block_on(upgrade(args)),
            Command::Share { directory } => share::run(&directory),
            Command::Completions { shell } => manual::completions(Cli::command(), shell),
            Command::Man { page } => manual::man(Cli::command(), page.as_deref()),
        };
        exit(name, result)
    }
}

fn change(seed: AnySeed, change: SeedChange) -> Result<(), Failure> {
    block_on(crate::change_seeds::run(seed, change))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn assert_examples_parse(command: &clap::Command) {
        let help = command.get_after_help().map_or_default(ToString::to_string);
        let example = help.strip_prefix("Example:\n");
        let example = example.unwrap_or_else(|| panic!("{} has no example", command.get_name()));
        if let Err(error) = Cli::try_parse_from(example.split_whitespace()) {
            panic!("{example}: {error}");
        }
        command.get_subcommands().filter(|command| !command.is_hide_set()).for_each(assert_examples_parse);
    }

    #[test]
    fn every_command_has_a_valid_example() {
        assert_examples_parse(&Cli::command());
    }
}
