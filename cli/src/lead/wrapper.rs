//! The member that campaigns, and that runs the command once for each leadership.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::health::warnings::PROCESS_UNKILLABLE;
use coterie_common::history::Claims;
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::options::{HostPort, parse_host_port};
use coterie_common::net::process::block_on;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::{Backoff, MemberId, Role};
use coterie_integrations::IntegrationArgs;
use coterie_peer::core::{CampaignState, LossReason};
use coterie_peer::tokio_shell::{CampaignHandle, Handle, start_integrations};
use coterie_supervision::CheckFailure;
use coterie_supervision::child::{
    Launcher, Outcome, Request, Signal, Signals, Terminal, Tree, exit_with, is_init, run_as_init, suspend,
    watch_unkillable,
};
use coterie_supervision::spawn_checks_thread;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::LeadArgs;
use super::witness::Witness;

/// The command's environment variables. No option of `coterie` may read them.
const TOKEN_VARIABLE: &str = "COTERIE_LEAD_TOKEN";
const ELECTION_VARIABLE: &str = "COTERIE_LEAD_ELECTION";
const MEMBER_VARIABLE: &str = "COTERIE_LEAD_MEMBER";

/// How long the wrapper waits for the commit of its resignation before it leaves, which ends the campaign too.
const RESIGN_TIME_MAX: Duration = Duration::from_secs(1);

/// The first and the longest pause before a new campaign, if the health check keeps failing.
const UNHEALTHY_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// A command that has run this long before its health check fails is restarted without a pause.
const STEADY_TIME: Duration = Duration::from_secs(60);

/// The least time between the supervisor's kill and the end of the lease.
const KILL_MARGIN_MIN: Duration = Duration::from_millis(20);

/// Runs `coterie lead`.
pub(crate) fn lead(args: LeadArgs) -> ExitCode {
    if is_init() {
        return exit_with("coterie", run_as_init(Terminal::Detached).map_err(Failure::from));
    }
    let launcher = Launcher::new(args.command.clone());
    let mut status = 0;
    let result = block_on(async {
        status = run(args, launcher.map_err(Failure::usage)?).await?;
        Ok(())
    });
    exit_with("coterie", result.map(|()| status))
}

/// Joins, campaigns and leaves. Returns the exit status.
async fn run(args: LeadArgs, launcher: Launcher) -> Result<u8, Failure> {
    let port = args.node.listen.map_or(0, |listen| listen.port());
    let (place, list) = if args.node.place.is_empty() {
        let listen_ip = args.node.listen.map(|listen| listen.ip()).filter(|ip| !ip.is_unspecified());
        let host = listen_ip.map_or_else(|| "auto".to_owned(), |ip| ip.to_string());
        (HostPort { host, port }, args.node.seed_list()?)
    } else if let Some(host) = args.node.place.first().and_then(|address| address.strip_suffix(":0")) {
        // The parser rejects port 0, so it checks the host with another port.
        let (place, _) = parse_host_port(&[format!("{host}:1")]).map_err(Failure::usage)?;
        (HostPort { port, ..place }, args.node.seed_list()?)
    } else {
        args.node.place(Role::Peer)?
    };
    let mut signals = Signals::install()?;
    inform(&format!("waiting to lead {}", args.election));
    let auth = Authenticator::for_seeds(&list.seeds)?;
    let startup = args.member.begin_startup();
    let monitor = IntegrationArgs::with_monitor(args.http_monitor).prepare(&auth, args.node.insecure)?;
    let checks = args.health.is_enabled().then(spawn_checks_thread).transpose()?;
    let preparing = args.member.prepare(&args.node, &place, None, list, auth.clone(), &startup);
    let preparing = monitor.serve_while_starting(startup.cause(), preparing);
    let Some(mut prepared) = signals.unless_stopped(preparing).await.transpose()? else { return Ok(0) };
    prepared.options.journal.stdout = false;
    prepared.options.http_monitor = monitor.http_monitor();
    let (peer, running) = prepared.start()?;
    peer.accept_drains_from(args.accept_changes_from).await;
    start_integrations(monitor, &peer, auth.clone())?;
    let warned = peer.clone();
    tokio::spawn(
        async move { watch_unkillable(|detail| warned.set_warning(&PROCESS_UNKILLABLE, detail)).await },
    );
    let mut wrapper = Wrapper { args, launcher, peer, auth, signals, checks, unhealthy: None };
    let result = wrapper.campaign_until_done().await;
    wrapper.peer.stop().await;
    // If the peer has failed, its error is the cause of any other.
    running.await.map_err(Failure::running)?.and(result)
}

/// Reports progress to a person. A service's log gets only warnings and errors.
fn inform(text: &str) {
    if std::io::stderr().is_terminal() {
        print_line(&format!("coterie: {text}"));
    }
}

/// The reason why the wrapper stops running the command.
#[derive(Debug)]
enum Ending {
    /// The command has exited, or its grace time is over.
    Finished,
    Lost(LossReason),
    SupervisorFailed,
}

/// One leadership.
struct Term<'a> {
    campaign: &'a CampaignHandle,
    member: MemberId,
    token: u64,
    tree: &'a mut Tree,
    /// Whether a signal has asked the wrapper to exit.
    is_stopping: bool,
    /// Why the wrapper has stopped the command by itself.
    step_down: Option<StepDown>,
}

/// A reason to stop the command gracefully, and then to campaign again.
#[derive(Debug)]
enum StepDown {
    Drained,
    /// The health check has failed for this reason.
    Unhealthy(String),
}

impl Term<'_> {
    /// Returns whether the command has received a stop signal.
    fn is_ending(&self) -> bool {
        self.is_stopping || self.step_down.is_some()
    }
}

/// Returns whether a leadership has ended by a failure. After a stop signal or a drain, any status is on purpose.
fn is_failure(ending: &Ending, status: u8, step_down: Option<&StepDown>, is_stopping: bool) -> bool {
    match step_down {
        Some(StepDown::Unhealthy(_)) => true,
        Some(StepDown::Drained) => false,
        None => !is_stopping && (status != 0 || !matches!(ending, Ending::Finished)),
    }
}

struct Wrapper {
    args: LeadArgs,
    launcher: Launcher,
    peer: Handle,
    auth: Authenticator,
    signals: Signals,
    /// The thread for the health check, if there is one.
    checks: Option<tokio::runtime::Handle>,
    /// The pauses after further failures of the health check, once it has failed.
    unhealthy: Option<Backoff>,
}

impl Wrapper {
    async fn campaign_until_done(&mut self) -> Result<u8, Failure> {
        loop {
            // The supervisor starts first, so that it does not delay a takeover.
            let starting = Witness::start(&self.peer, &self.auth, &self.launcher, self.args.kill_mode);
            let Some(witness) = self.signals.unless_stopped(starting).await else { return Ok(0) };
            let witness = witness?;
            let campaign = self.peer.elections().campaign_handling_drain(self.args.election.clone());
            if let Some(status) = self.follow_campaign(&campaign, witness).await? {
                return Ok(status);
            }
        }
    }

    /// Waits to lead, and then runs the command. Returns the exit status, or `None` to campaign again. All processes of
    /// the command have ended when this function returns.
    async fn follow_campaign(
        &mut self,
        campaign: &CampaignHandle,
        mut witness: Witness,
    ) -> Result<Option<u8>, Failure> {
        let election = self.args.election.clone();
        let restart =
            async || Witness::start(&self.peer, &self.auth, &self.launcher, self.args.kill_mode).await;
        let elected = wait_for_outcome(campaign, &mut witness, restart);
        let (member, token) = match self.signals.unless_stopped(elected).await.transpose()? {
            None => return Ok(Some(0)),
            Some(CampaignState::Leading { member, token }) => (member, token),
            Some(CampaignState::Rejected(rejection)) => {
                return Err(Failure::running(format!(
                    "cannot campaign in {election}: {}",
                    rejection.message()
                )));
            }
            Some(CampaignState::Lost(LossReason::Left)) => {
                return Err(Failure::running("the member has stopped"));
            }
            Some(CampaignState::Lost(_) | CampaignState::Waiting) => return Ok(None),
        };
        inform(&format!("leading {election} with token {token}"));
        let (started, tree) = (time_including_suspend(), &mut witness.tree);
        let mut term = Term { campaign, member, token, tree, is_stopping: false, step_down: None };
        let ending = self.run_command(&mut term).await;
        let status = term.tree.kill().await;
        if term.step_down.is_none() {
            campaign.explain(match ending {
                _ if term.is_stopping => "it was stopped by a signal".to_owned(),
                Ending::Finished => format!("its command has exited with status {status}"),
                // The history recognises this claim, and names an outage of the seeds as its cause.
                Ending::Lost(LossReason::LeaseLapsed) => Claims::LEASE_LAPSED.to_owned(),
                Ending::Lost(reason) => format!("it has lost the leadership ({reason})"),
                Ending::SupervisorFailed => "the supervisor of its command has failed".to_owned(),
            });
        }
        // After a loss, too, the successor waits for this or for the end of the lease.
        if is_failure(&ending, status, term.step_down.as_ref(), term.is_stopping) {
            campaign.fail();
        } else {
            campaign.resign();
        }
        if time_including_suspend().saturating_sub(started) >= STEADY_TIME {
            self.unhealthy = None;
        }
        match ending {
            Ending::Finished => {
                let _ = timeout(RESIGN_TIME_MAX, campaign.finished()).await;
                match term.step_down.filter(|_| !term.is_stopping) {
                    None => Ok(Some(status)),
                    Some(StepDown::Unhealthy(reason)) if self.args.exit_on_loss => Err(Failure::running(
                        format!("resigned from {election}, because the health check failed: {reason}"),
                    )),
                    Some(StepDown::Unhealthy(_)) => Ok(self.pause_after_failed_check().await),
                    Some(StepDown::Drained) => Ok(None),
                }
            }
            Ending::Lost(reason) => {
                let loss = format!("lost the leadership of {election} ({reason}) and killed the command");
                if self.args.exit_on_loss && !term.is_stopping {
                    return Err(Failure::running(loss));
                }
                print_line(&format!("coterie: {loss}"));
                Ok(term.is_stopping.then_some(status))
            }
            Ending::SupervisorFailed => {
                Err(Failure::running("killed the command, because its supervisor failed"))
            }
        }
    }

    /// Waits before the next campaign, unless this is the first failure. Returns the exit status after a stop signal.
    async fn pause_after_failed_check(&mut self) -> Option<u8> {
        let Some(backoff) = &mut self.unhealthy else {
            self.unhealthy = Some(Backoff::new(UNHEALTHY_PAUSE.0, UNHEALTHY_PAUSE.1));
            return None;
        };
        let pause = backoff.next_delay();
        print_line(&format!(
            "coterie: campaigning again in {pause:?}, because the health check keeps failing"
        ));
        self.signals.unless_stopped(sleep(pause)).await.is_none().then_some(0)
    }

    /// Lets the command run until it must be killed. Forwards signals, and renews the supervisor's deadline.
    async fn run_command(&mut self, term: &mut Term<'_>) -> Ending {
        let variables = [
            (TOKEN_VARIABLE, term.token.to_string()),
            (ELECTION_VARIABLE, self.args.election.clone()),
            (MEMBER_VARIABLE, term.member.to_string()),
        ];
        let mut variables = Some(variables.map(|(name, value)| (name.to_owned(), value)).into());
        let lease = self.peer.active_until();
        let mut lease_end = Duration::MAX;
        let mut deadline = Duration::ZERO;
        let mut is_paused = false;
        let mut grace = std::pin::pin!(sleep(Duration::MAX));
        let mut check = JoinSet::new();
        if let Some(thread) = &self.checks {
            check.spawn_on(self.args.health.clone().wait_for_failure(), thread);
        }
        loop {
            let lease_changed = lease.changed();
            if let Some((incarnation, until)) = lease.get()
                && incarnation == term.member.incarnation
                && until != lease_end
            {
                lease_end = until;
                deadline = kill_time(time_including_suspend(), until);
            }
            if let CampaignState::Lost(reason) = term.campaign.state_ignoring_drain() {
                return Ending::Lost(reason);
            }
            if time_including_suspend() >= deadline {
                return Ending::Lost(LossReason::LeaseLapsed);
            }
            term.tree.set_deadline(deadline);
            if let Some(variables) = variables.take() {
                term.tree.run(variables);
            }
            if std::mem::take(&mut is_paused) {
                term.tree.resume();
            }
            let was_ending = term.is_ending();
            tokio::select! {
                biased;
                outcome = term.tree.outcome(was_ending) => return match outcome {
                    Outcome::Exited(_) => Ending::Finished,
                    Outcome::Expired => Ending::Lost(LossReason::LeaseLapsed),
                    Outcome::SupervisorDied => Ending::SupervisorFailed,
                },
                () = term.campaign.lost_ignoring_drain() => {}
                CampaignState::Lost(LossReason::Drained) = term.campaign.wait_for(|_| false), if !was_ending => {
                    print_line("coterie: stopping the command, because this member is drained");
                    term.step_down = Some(StepDown::Drained);
                    term.tree.request_stop(Signal::TERM);
                }
                Some(Ok(CheckFailure { kind, reason })) = check.join_next(), if !was_ending => {
                    term.campaign.explain(format!("the health check of its command has failed: {kind}"));
                    print_line(&format!("coterie: stopping the command, because its health check failed: {reason}"));
                    term.step_down = Some(StepDown::Unhealthy(reason));
                    term.tree.request_stop(Signal::TERM);
                }
                () = &mut grace => {
                    let running = term.tree.describe_running();
                    print_line(&format!("coterie: killing {running}, which did not exit within {:?}", self.args.grace));
                    return Ending::Finished;
                }
                request = self.signals.next() => match request {
                    Request::Stop(Signal::INT) if term.is_stopping && term.tree.has_exited() => {
                        return Ending::Finished;
                    }
                    Request::Stop(signal) => {
                        // A second signal makes many programs abort their work.
                        if term.step_down.is_none() || term.is_stopping {
                            term.tree.request_stop(signal);
                        }
                        term.is_stopping = true;
                    }
                    Request::Forward(signal) => term.tree.forward(signal),
                    Request::Suspend => {
                        term.tree.pause();
                        suspend();
                        is_paused = true;
                    }
                },
                () = lease_changed => {}
            }
            if term.is_ending() && !was_ending {
                check.abort_all();
                grace.set(sleep(self.args.grace));
            }
        }
    }
}

/// Waits until the campaign leads or ends. Replaces a supervisor that dies meanwhile.
async fn wait_for_outcome(
    campaign: &CampaignHandle,
    witness: &mut Witness,
    restart: impl AsyncFn() -> Result<Witness, Failure>,
) -> Result<CampaignState, Failure> {
    loop {
        tokio::select! {
            biased;
            _ = witness.tree.outcome(false) => {
                *witness = restart().await?;
                print_line("coterie: warning: the supervisor died; started a new one");
            }
            state = campaign.wait_for(|state| *state != CampaignState::Waiting) => return Ok(state),
        }
    }
}

/// Returns when the supervisor must kill the command. A tenth of the remaining lease is left for the kill to work.
fn kill_time(now: Duration, lease_end: Duration) -> Duration {
    lease_end.saturating_sub((lease_end.saturating_sub(now) / 10).max(KILL_MARGIN_MIN))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn kill_precedes_the_end_of_the_lease() {
        let ms = Duration::from_millis;
        assert_eq!(kill_time(ms(1_000), ms(3_000)), ms(2_800));
        assert_eq!(kill_time(ms(1_000), ms(1_100)), ms(1_080));
    }

    fn assert_reads_no_variable(command: &clap::Command) {
        for variable in command.get_arguments().filter_map(clap::Arg::get_env) {
            let is_ours =
                [TOKEN_VARIABLE, ELECTION_VARIABLE, MEMBER_VARIABLE].iter().any(|ours| variable == *ours);
            assert!(!is_ours, "{} reads {variable:?}", command.get_name());
        }
        command.get_subcommands().for_each(assert_reads_no_variable);
    }

    #[test]
    fn variables_set_no_option_of_nested_commands() {
        assert_reads_no_variable(&crate::command::Cli::command());
    }
}
