//! The `/v1/shard-groups/{name}/owners` route: the owner of each shard, with long polling.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::header::ETAG;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use coterie_common::base::limits::GROUP_SHARDS_MAX;
use coterie_common::net::observer::ANSWER_TIME_MAX;
use coterie_common::state::record::{Topic, TopicContent, TopicState};
use coterie_common::state::rendezvous::Shards;
use coterie_common::state::shard_group::{Owner, ShardTable};
use coterie_common::{Epoch, View};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::cursor::Cursor;
use crate::http::long_poll::{if_none_match, parse_wait};
use crate::http::problem::Problem;
use crate::http::shard_groups::{CandidacyJson, ShardGroupName, group_name};
use crate::http::state::HttpState;
use crate::node::KnownTopic;

/// The owners of a group's shards.
#[derive(Debug, Serialize, ToSchema)]
pub struct ShardOwnersJson<'a> {
    /// The name of the group.
    group: &'a str,
    /// The index of the log entry that last changed a shard of the group. It is independent of the view's epoch.
    epoch: u64,
    /// The number of shards in the group. It is 0 if the group does not exist.
    shards: u32,
    /// The selected shards, in ascending order.
    owners: Vec<ShardJson<'a>>,
}

impl<'a> ShardOwnersJson<'a> {
    /// Describes the owners of `shards` in the topic of `group`, with the names that they have in `view`.
    pub fn new(group: &'a str, state: &TopicState, shards: &[u32], view: &'a View) -> Self {
        let TopicContent::ShardGroup(table) = &state.content;
        let owner = |it: &Owner| OwnerJson {
            candidacy: CandidacyJson::new(it.candidate, table.program(it.candidate), view),
            token: it.token,
            releasing: it.is_release_requested,
        };
        let owners = shards.iter().map(|&shard| ShardJson { shard, owner: table.owner(shard).map(owner) });
        ShardOwnersJson { group, epoch: state.epoch.0, shards: table.count(), owners: owners.collect() }
    }
}

/// A shard and its owner.
#[derive(Debug, Serialize, ToSchema)]
struct ShardJson<'a> {
    /// The index of the shard, from 0.
    shard: u32,
    /// The owner. Null if the shard has none.
    owner: Option<OwnerJson<'a>>,
}

/// The candidate that owns a shard.
#[derive(Debug, Serialize, ToSchema)]
struct OwnerJson<'a> {
    #[serde(flatten)]
    candidacy: CandidacyJson<'a>,
    /// The fencing token. It rises with each new owner of the shard.
    token: u64,
    /// Whether the seeds have asked the owner to release the shard.
    releasing: bool,
}

/// The shards that a client asks about. With neither field, it asks about all.
#[derive(Clone, Debug, Default)]
pub struct ShardSelection {
    /// The index of a shard.
    pub shard: Option<u32>,
    /// A key, which selects the shard that contains it.
    pub key: Option<String>,
}

impl ShardSelection {
    /// Returns the selected shards of `group` in ascending order. Fails if the group exists and lacks `shard`.
    pub fn shards(&self, group: &str, table: &ShardTable) -> Result<Vec<u32>, String> {
        let count = table.count();
        let Ok(hashing) = Shards::new(count) else { return Ok(Vec::new()) };
        match (self.shard, &self.key) {
            (None, None) => Ok((0..count).collect()),
            (Some(shard), _) if shard >= count => {
                Err(format!("shard group {group} has no shard {shard}; its shards are 0 to {}", count - 1))
            }
            (shard, key) => {
                let shards: BTreeSet<u32> =
                    key.iter().map(|key| hashing.shard_of(key)).chain(shard).collect();
                Ok(shards.into_iter().collect())
            }
        }
    }

    /// Returns the ETag. It covers only the selected shards, so other changes of the group end no poll.
    fn etag(&self, group: &str, state: &TopicState) -> Cursor {
        let TopicContent::ShardGroup(table) = &state.content;
        let mut hasher = DefaultHasher::new();
        table.count().hash(&mut hasher);
        for shard in self.shards(group, table).unwrap_or_default() {
            let owner = table.owner(shard).map(|it| {
                (
                    it.candidate.member,
                    it.token,
                    it.is_release_requested,
                    table.program(it.candidate).is_some(),
                )
            });
            (shard, owner).hash(&mut hasher);
        }
        Cursor { epoch: Epoch(0), history_id: hasher.finish() }
    }
}

/// The query of the route.
#[derive(Debug, Deserialize)]
pub(crate) struct OwnersQuery {
    shard: Option<u32>,
    key: Option<String>,
    epoch: Option<u64>,
    wait: Option<String>,
}

/// Get the owners of a group's shards
///
/// Returns the owners that this node knows, which may lag behind the seeds. A group that does not exist has no shards.
/// To long-poll, send `wait` together with `epoch` or `If-None-Match`. The status is 404 if the group lacks `shard`.
#[utoipa::path(
    get,
    path = "/v1/shard-groups/{name}/owners",
    params(
        ("name" = inline(ShardGroupName), Path, description = "The name of the group, for example `jobs`"),
        ("shard" = Option<u32>, Query, maximum = 16_383, description = "Select the shard with this index"),
        ("key" = Option<String>, Query, description = "Select the shard that contains this key"),
        ("epoch" = Option<u64>, Query, format = "uint64", maximum = 18_446_744_073_709_551_615_usize,
            description = "The epoch of the response that the client already has"),
        ("wait" = Option<String>, Query, pattern = "^[0-9]{1,3}(ms|s)$",
            description = "How long to wait for a change of the selected shards, for example `30s`. Capped at 55 s")
    ),
    responses((status = 200, description = "The owners", body = ShardOwnersJson), (status = 304, description = "The selected shards have not changed"), Problem)
)]
pub(crate) async fn shard_owners(
    State(shared): State<HttpState>,
    name: Result<Path<String>, PathRejection>,
    query: Result<Query<OwnersQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let name = group_name(name)?;
    let Query(OwnersQuery { shard, key, epoch, wait }) = query?;
    if let Some(shard @ GROUP_SHARDS_MAX..) = shard {
        return Err(Problem::bad_request(format!(
            "invalid shard={shard}: a group has at most {GROUP_SHARDS_MAX} shards"
        )));
    }
    let wait = wait.as_deref().map(parse_wait).transpose()?;
    let _reader = wait.map(|_| shared.acquire_reader_permit()).transpose()?;
    let selection = ShardSelection { shard, key };
    let selected = |state: &TopicState| {
        let TopicContent::ShardGroup(table) = &state.content;
        selection.shards(&name, table).map_err(Problem::not_found)
    };
    let mut receiver = subscribe(&shared, Topic::shard_group(&name)).await?;
    let first = current(&receiver)?;
    selected(&first)?;
    // The owners that the client has, if this node can determine them.
    let client_etag = match epoch {
        Some(epoch) => (epoch == first.epoch.0).then(|| selection.etag(&name, &first)),
        None => if_none_match(&headers),
    };
    drop(first);
    if let Some(wait) = wait {
        let is_newer = |known: &KnownTopic| match (known, client_etag) {
            (Some(Ok(state)), Some(etag)) => selection.etag(&name, state) != etag,
            (Some(Ok(state)), None) => epoch.is_none_or(|epoch| state.epoch.0 > epoch),
            (Some(Err(_)) | None, _) => true,
        };
        // A timeout is not an error. If the client's owners are still current, it gets a 304 below.
        let _ = timeout(wait, receiver.wait_for(is_newer)).await;
    }
    let state = current(&receiver)?;
    let etag = selection.etag(&name, &state);
    let header = [(ETAG, format!("\"{etag}\""))];
    if client_etag == Some(etag) {
        return Ok((StatusCode::NOT_MODIFIED, header).into_response());
    }
    Ok((header, Json(ShardOwnersJson::new(&name, &state, &selected(&state)?, &*shared.own_view()?)))
        .into_response())
}

/// Follows `topic`, and waits a limited time for its first state. Fails without a view.
async fn subscribe(shared: &HttpState, topic: Topic) -> Result<watch::Receiver<KnownTopic>, Problem> {
    shared.own_view()?;
    let mut receiver = shared.node.watch_topic(topic.clone());
    shared.recent_topics.keep(topic, receiver.clone());
    let _ = timeout(ANSWER_TIME_MAX, receiver.wait_for(Option::is_some)).await;
    Ok(receiver)
}

fn current(receiver: &watch::Receiver<KnownTopic>) -> Result<Arc<TopicState>, Problem> {
    match receiver.borrow().clone() {
        Some(Ok(state)) => Ok(state),
        Some(Err(rejection)) => Err(Problem(StatusCode::SERVICE_UNAVAILABLE, rejection.message().to_owned())),
        None => {
            let detail = "no seed has sent the owners of this group; run `coterie status` to check the seeds";
            Err(Problem(StatusCode::SERVICE_UNAVAILABLE, detail.to_owned()))
        }
    }
}
