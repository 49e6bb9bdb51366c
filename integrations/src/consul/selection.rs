//! The parameters that select and order nodes and instances: `node-meta`, `near` and `tag`.

use coterie_common::{Address, Endpoint, Member};

use super::directory::Directory;
use super::error::ConsulError;
use super::json::{Renderer, node_id};
use super::reads::Read;

/// The origin of `near`.
#[derive(Debug)]
enum Origin {
    /// The node that answers.
    Own(Address),
    Node(String),
}

/// The nodes and instances that a read asks for.
#[derive(Debug)]
pub(super) struct Selection {
    /// The tags that a member must have.
    node_meta: Vec<(String, String)>,
    near: Option<Origin>,
    /// The tags that an instance must have.
    tags: Vec<String>,
}

/// Returns the member with this node name or node ID.
pub(super) fn find_node<'a>(directory: &'a Directory, name: &str) -> Option<&'a Member> {
    let has_id = |member: &&Member| node_id(member).eq_ignore_ascii_case(name);
    let by_id = || directory.view().members().map(AsRef::as_ref).find(has_id);
    directory.names().find(name).or_else(|| (name.len() == 36).then(by_id).flatten())
}

impl Selection {
    /// Takes `node-meta` and `near`.
    pub(super) fn of_nodes(read: &mut Read) -> Result<Self, ConsulError> {
        let pair = |text: String| {
            let (key, value) = text.split_once(':').unwrap_or((&text, ""));
            (key.to_owned(), value.to_owned())
        };
        let origin = |name: String| {
            if name == "_agent" { Origin::Own(read.state.address()) } else { Origin::Node(name) }
        };
        let near = read.parameters.text("near")?.map(origin);
        Ok(Selection {
            node_meta: read.parameters.list("node-meta").into_iter().map(pair).collect(),
            near,
            tags: Vec::new(),
        })
    }

    /// Also takes `tag`.
    pub(super) fn of_instances(read: &mut Read) -> Result<Self, ConsulError> {
        Ok(Selection { tags: read.parameters.list("tag"), ..Self::of_nodes(read)? })
    }

    pub(super) fn has_node(&self, member: &Member) -> bool {
        self.node_meta.iter().all(|(key, value)| member.tags.get(key) == Some(value))
    }

    /// Sorts `items` by distance and then by node name. There are no network coordinates, so the distances are: the
    /// origin itself, a member with its IP address, and any other member.
    fn sort<T>(&self, directory: &Directory, items: &mut [T], member_of: impl Fn(&T) -> &Member) {
        let origin = self.near.as_ref().and_then(|origin| match origin {
            Origin::Own(address) => Some(*address),
            Origin::Node(name) => find_node(directory, name).map(|member| member.id.address),
        });
        items.sort_by_cached_key(|item| {
            let member = member_of(item);
            let distance = origin.map(|at| (at.ip() != member.id.address.ip(), at != member.id.address));
            (distance, directory.names().name(member).to_ascii_lowercase())
        });
    }

    /// Returns the selected members in order.
    pub(super) fn nodes<'a>(&self, directory: &'a Directory) -> Vec<&'a Member> {
        let members = directory.view().members().map(AsRef::as_ref);
        let mut members: Vec<&Member> = members.filter(|member| self.has_node(member)).collect();
        self.sort(directory, &mut members, |member| member);
        members
    }

    /// Returns the selected instances of `service` in order, each with its member.
    pub(super) fn instances<'a>(
        &self,
        renderer: Renderer<'a>,
        service: &str,
    ) -> Vec<(&'a Member, &'a Endpoint)> {
        let directory = renderer.directory;
        let has_tags = |member: &Member, endpoint: &Endpoint| {
            let tags: Vec<String> =
                renderer.tags(member, endpoint).iter().map(|tag| tag.to_lowercase()).collect();
            self.tags.iter().all(|wanted| tags.contains(&wanted.to_lowercase()))
        };
        let endpoints = directory.catalog().endpoints(service).iter();
        let mut instances: Vec<(&Member, &Endpoint)> = endpoints
            .filter_map(|endpoint| Some((directory.view().get(endpoint.member)?, endpoint)))
            .filter(|(member, endpoint)| {
                self.has_node(member) && (self.tags.is_empty() || has_tags(member, endpoint))
            })
            .collect();
        self.sort(directory, &mut instances, |(member, _)| member);
        instances
    }
}
