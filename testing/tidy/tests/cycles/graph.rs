//! Finds the cycles between the sibling modules of a crate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::modules::{Modules, Segments, child};

/// For each module, the siblings that it uses, each with a description of one such use.
type Graph = BTreeMap<Segments, BTreeMap<Segments, String>>;

/// Returns a shortest cycle through each module that is part of one. A cycle is the set of the uses that form it.
pub(super) fn cycles(modules: &Modules) -> BTreeSet<BTreeSet<String>> {
    let mut graph = Graph::new();
    for (user, module) in modules {
        for path in &module.paths {
            if let Some(sibling) = used_sibling(modules, user, path) {
                let uses = graph.entry(user[..sibling.len()].to_vec()).or_default();
                uses.entry(sibling)
                    .or_insert_with(|| format!("{} uses {}", user.join("::"), path.join("::")));
            }
        }
    }
    graph.keys().filter_map(|start| shortest_cycle(&graph, start)).collect()
}

/// Follows `path` from the module `user` until it enters a sibling of `user` or of one of its ancestors.
fn used_sibling(modules: &Modules, user: &[String], path: &[String]) -> Option<Segments> {
    let mut current = user.to_vec();
    let mut remaining: Vec<&String> = path.iter().rev().collect();
    // An import such as `use anyhow::anyhow` would otherwise lead to itself.
    let mut followed = BTreeSet::new();
    while user.starts_with(&current) {
        let name = remaining.pop()?;
        let item = child(&current, name);
        match name.as_str() {
            "crate" => current.clear(),
            "super" => _ = current.pop(),
            _ if modules.contains_key(&item) => current = item,
            _ if followed.contains(&item) => return None,
            _ => {
                remaining.extend(modules[&current].imports.get(name)?.iter().rev());
                followed.insert(item);
            }
        }
    }
    (!current.starts_with(user)).then_some(current)
}

fn shortest_cycle(graph: &Graph, start: &Segments) -> Option<BTreeSet<String>> {
    let mut queue = VecDeque::from([(start, BTreeSet::new())]);
    let mut visited = BTreeSet::new();
    while let Some((module, uses)) = queue.pop_front() {
        for (next, description) in graph.get(module).into_iter().flatten() {
            let mut uses = uses.clone();
            uses.insert(description.clone());
            if next == start {
                return Some(uses);
            }
            if visited.insert(next) {
                queue.push_back((next, uses));
            }
        }
    }
    None
}
