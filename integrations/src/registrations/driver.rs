//! Runs the timers and the probes of the registrations, waits for the seeds' decisions, and saves the file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::wall;
use coterie_common::health::warnings::{
    REGISTRATIONS_EDIT_MOVED, REGISTRATIONS_NOT_SAVED, UNHEALTHY_REGISTRATIONS,
};
use coterie_common::net::Failure;
use coterie_common::net::storage_watch::STORAGE_CHECK_INTERVAL;
use coterie_supervision::spawn_checks_thread;
use tokio::sync::watch;
use tokio::task::{AbortHandle, spawn_blocking};
use tokio::time::{sleep, timeout, timeout_at};

use super::InstanceHost;
use super::capacity::stale_warning;
use super::directory::ServicesDirectory;
use super::file::{RegistrationsFile, SaveProgress};
use super::id::RegistrationId;
use super::probing::keep_probing;
use super::store::Registrations;
use super::table::{ConfiguredService, Registration, Table};

/// The delay after a failed write of the file.
const SAVE_RETRY: Duration = Duration::from_secs(1);

/// The time after which a write of the file counts as stalled. A request waits as long for it.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The time between two looks at the causes of a health warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

impl Registrations {
    /// Publishes the instances in `directory` and in `file`, and starts their checks. Call it on the peer's runtime, after
    /// the peer has published the `services` of its command line, whose checks it starts too.
    pub fn start(
        host: Arc<dyn InstanceHost>,
        services: Vec<ConfiguredService>,
        mut file: Option<RegistrationsFile>,
        directory: Option<ServicesDirectory>,
    ) -> Result<Self, Failure> {
        let store = Registrations::restore(
            host,
            file.as_mut(),
            directory.as_ref().map(ServicesDirectory::declarations),
        )?;
        for service in services {
            let added = store.edit(|table, now| table.configure(now, service));
            added.map_err(|error| Failure::usage(format!("--health-check: {error}")))?;
        }
        if let Some(directory) = directory {
            directory.start(store.clone());
        }
        for copy in file.iter().flat_map(RegistrationsFile::copy_paths).filter(|copy| copy.exists()) {
            tokio::spawn(warn_of_edit(Arc::clone(&store.0.host), copy));
        }
        tokio::spawn(start(store.clone(), file));
        Ok(store)
    }
}

/// Starts the driver at the first registration or check, so that a peer without any needs no further thread.
///
/// It runs on the peer's own thread until then, because a new thread inherits the priority of the one that starts it.
async fn start(store: Registrations, file: Option<RegistrationsFile>) {
    // The first revision is the first registration.
    let is_registered = |(): &()| store.table().revision > 0;
    let has_checks = store.table().checked_services().next().is_some();
    let _ = store.changes().wait_for(|it| has_checks || is_registered(it)).await;
    let runtime = spawn_checks_thread().unwrap_or_else(|error| {
        tracing::warn!("cannot start a thread for the health checks: {error}; using the peer's own");
        tokio::runtime::Handle::current()
    });
    runtime.spawn(run(store.clone()));
    let _ = store.changes().wait_for(is_registered).await;
    if let Some((file, saved)) = file.zip(store.0.saved.clone()) {
        runtime.spawn(keep_saving(store.clone(), Arc::new(file), saved));
    }
    runtime.spawn(warn_of_stale_registrations(store.clone()));
    runtime.spawn(follow_node_drain(store.clone()));
}

async fn warn_of_stale_registrations(store: Registrations) {
    let (mut changes, mut last) = (store.changes(), None);
    loop {
        changes.mark_unchanged();
        let warning = stale_warning(&store.table());
        if warning != last {
            last.clone_from(&warning);
            store.0.host.set_warning((&UNHEALTHY_REGISTRATIONS).into(), warning).await;
        }
        sleep(WARNING_INTERVAL).await;
        let _ = changes.changed().await;
    }
}

/// Forgets the node's persistent drain when the peer stops draining, whichever request has caused that.
async fn follow_node_drain(store: Registrations) {
    let (mut changes, host) = (store.changes(), &store.0.host);
    while changes.wait_for(|()| store.table().node_drain().is_some()).await.is_ok() {
        host.drain_ended().await;
        let forget = |table: &mut Table, _| {
            host.advertisement().is_draining || table.set_node_drain(None, false).is_ok()
        };
        // The table rejects the change only while the peer stops.
        if !store.edit(forget) {
            return;
        }
    }
}

async fn run(store: Registrations) {
    let mut changes = store.changes();
    let mut tasks = BTreeMap::new();
    let mut tasks_version = None;
    loop {
        if store.0.clock.now() >= store.table().deadline() {
            store.edit(Table::poll);
        }
        changes.mark_unchanged();
        let (events, deadline) = {
            let mut table = store.table();
            if tasks_version.replace(table.tasks_version()) != Some(table.tasks_version()) {
                update_tasks(&store, &table, &mut tasks);
            }
            (std::mem::take(&mut table.events), table.deadline())
        };
        if events.lost > 0 {
            tracing::warn!(
                "the event log lacks {} events of registrations and checks, because the peer is overloaded",
                events.lost
            );
        }
        for event in events.lines {
            store.0.host.log(event).await;
        }
        // The store holds the sender, so only the timeout can fail.
        if deadline == Instant::NEVER {
            let _ = changes.changed().await;
        } else {
            let _ = timeout_at(store.0.clock.timer(deadline), changes.changed()).await;
        }
    }
}

/// Keeps one task for each probe and each undecided registration, by serial number.
fn update_tasks(store: &Registrations, table: &Table, tasks: &mut BTreeMap<u64, AbortHandle>) {
    let mut former = std::mem::take(tasks);
    for Registration { id, checks, .. } in table.registrations.values().chain(table.checked_services()) {
        for check in checks {
            let Some(probe) = &check.probe else { continue };
            let start =
                || tokio::spawn(keep_probing(store.clone(), id.clone(), check.serial, Arc::clone(probe)));
            tasks
                .insert(check.serial, former.remove(&check.serial).unwrap_or_else(|| start().abort_handle()));
        }
    }
    for (id, undecided) in &table.undecided {
        let start = || tokio::spawn(await_decision(store.clone(), id.clone(), undecided.serial));
        tasks.insert(
            undecided.serial,
            former.remove(&undecided.serial).unwrap_or_else(|| start().abort_handle()),
        );
    }
    former.values().for_each(AbortHandle::abort);
}

async fn await_decision(store: Registrations, id: RegistrationId, serial: u64) {
    let result = store.0.host.committed(id.as_str().to_owned()).await;
    store.edit(|table, _| table.handle_decision(&id, serial, result));
}

/// Writes the file after each change, and when it is gone. The changes made during one write share the next.
async fn keep_saving(store: Registrations, file: Arc<RegistrationsFile>, saved: watch::Sender<SaveProgress>) {
    let mut changes = store.changes();
    loop {
        let SaveProgress { revision, error: last_error, failures } = saved.borrow().clone();
        let changed = async { drop(changes.wait_for(|()| store.table().revision != revision).await) };
        match last_error {
            None => tokio::select! {
                () = changed => {}
                () = until_lost(&file) => tracing::warn!("{}", file.error("the file is gone; writing it again")),
            },
            Some(_) => drop(timeout(SAVE_RETRY, changed).await),
        }
        let (revision, instances) = {
            let table = store.table();
            (table.revision, table.to_saved(store.0.clock.now(), wall()))
        };
        let (own_file, host) = (Arc::clone(&file), Arc::clone(&store.0.host));
        let on_edit = move |copy| drop(tokio::spawn(warn_of_edit(host, copy)));
        let mut writing = spawn_blocking(move || own_file.write(instances, on_edit));
        let mut warned = last_error;
        let written = match timeout(STALLED_AFTER, &mut writing).await {
            Ok(written) => written,
            Err(_) => {
                warned = Some(file.error("a write has stalled; check the disk"));
                store.0.host.set_warning((&REGISTRATIONS_NOT_SAVED).into(), warned.clone()).await;
                writing.await
            }
        };
        let error = written.unwrap_or_else(|error| Err(error.to_string())).err();
        let failures = failures + u64::from(error.is_some());
        saved.send_replace(SaveProgress { revision, error: error.clone(), failures });
        if error != warned {
            store.0.host.set_warning((&REGISTRATIONS_NOT_SAVED).into(), error).await;
        }
    }
}

async fn until_lost(file: &Arc<RegistrationsFile>) {
    loop {
        sleep(STORAGE_CHECK_INTERVAL).await;
        let file = Arc::clone(file);
        if spawn_blocking(move || file.is_lost()).await.unwrap_or_default() {
            return;
        }
    }
}

/// Warns of an overwritten edit of the file, for as long as its copy exists.
async fn warn_of_edit(host: Arc<dyn InstanceHost>, copy: PathBuf) {
    let warning = REGISTRATIONS_EDIT_MOVED.about(copy.display());
    let advice =
        "the peer reads its file only at the start; register the changes over HTTP, and delete that copy";
    tracing::warn!("{}", warning.own_text(advice));
    host.set_warning(warning.clone(), Some(advice.to_owned())).await;
    while copy.exists() {
        sleep(WARNING_INTERVAL).await;
    }
    host.set_warning(warning, None).await;
}
