//! The connected components of the overlay.
//!
//! This is union-find (Tarjan, *Efficiency of a good but not linear set union algorithm*, 1975) over node indices, in
//! one pass over the links. The smaller index becomes the root, so components of equal size are ordered by their first
//! node. Union by rank is omitted, because path halving is enough at the maximum cluster size.

use std::collections::BTreeMap;

use coterie_common::Address;

/// Returns the connected components of the graph whose nodes are the keys of `links`. The largest comes first, and each
/// is sorted. A link counts even if only one end reports it. Links to unknown nodes are ignored.
pub fn components(links: &BTreeMap<Address, Vec<Address>>) -> Vec<Vec<Address>> {
    let nodes: Vec<Address> = links.keys().copied().collect();
    let number: BTreeMap<Address, usize> = nodes.iter().enumerate().map(|(i, a)| (*a, i)).collect();
    let mut parent: Vec<usize> = (0..nodes.len()).collect();
    for (from, to) in links.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to))) {
        // A member may report a link to one that has been removed.
        if let (Some(&a), Some(&b)) = (number.get(from), number.get(to)) {
            let a = root(&mut parent, a);
            let b = root(&mut parent, b);
            parent[a.max(b)] = a.min(b);
        }
    }
    let mut groups: BTreeMap<usize, Vec<Address>> = BTreeMap::new();
    for (index, node) in nodes.iter().enumerate() {
        groups.entry(root(&mut parent, index)).or_default().push(*node);
    }
    let mut groups: Vec<Vec<Address>> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    groups
}

/// Returns the root of the component of `node`, with path halving (Tarjan and van Leeuwen, 1984).
fn root(parent: &mut [usize], mut node: usize) -> usize {
    while parent[node] != node {
        parent[node] = parent[parent[node]];
        node = parent[node];
    }
    node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sided_links_connect_components() {
        let address = |port| Address::new([127, 0, 0, 1].into(), port);
        let links = [(1, vec![2]), (2, vec![]), (3, vec![2]), (4, vec![5, 99]), (5, vec![]), (6, vec![])];
        let links: BTreeMap<Address, Vec<Address>> =
            links.into_iter().map(|(a, to)| (address(a), to.into_iter().map(address).collect())).collect();
        let ports: Vec<Vec<u16>> =
            components(&links).iter().map(|group| group.iter().map(|a| a.port()).collect()).collect();
        assert_eq!(ports, [vec![1, 2, 3], vec![4, 5], vec![6]]);
    }
}
