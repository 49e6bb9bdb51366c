//! Selects the records of one name from a sorted list, without visiting the entries that are not returned.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// An entry of a list that is sorted by IP address, so with IPv4 first.
pub(super) trait Endpoint {
    fn socket(&self) -> SocketAddr;
}

impl Endpoint for SocketAddr {
    fn socket(&self) -> SocketAddr {
        *self
    }
}

/// Splits `sorted` into its IPv4 and its IPv6 entries.
pub(super) fn by_family<E: Endpoint>(sorted: &[E]) -> (&[E], &[E]) {
    sorted.split_at(sorted.partition_point(|entry| entry.socket().is_ipv4()))
}

/// Returns the index that lies `rotation` / 2^32 of the way through a list of `length` entries.
fn start_index(length: usize, rotation: u32) -> usize {
    ((length as u64 * u64::from(rotation)) >> u32::BITS) as usize
}

/// Returns every entry once, beginning at the place that `rotation` selects.
pub(super) fn rotated<E>(sorted: &[E], rotation: u32) -> impl Iterator<Item = &E> {
    let (before, after) = sorted.split_at(start_index(sorted.len(), rotation));
    after.iter().chain(before)
}

/// Returns every distinct IP address once, beginning at the place that `rotation` selects.
pub(super) fn rotated_ips<E: Endpoint>(sorted: &[E], rotation: u32) -> impl Iterator<Item = IpAddr> {
    let first = sorted.get(start_index(sorted.len(), rotation)).map(|entry| entry.socket().ip());
    let (before, after) = sorted.split_at(sorted.partition_point(|entry| Some(entry.socket().ip()) < first));
    distinct_ips(after).chain(distinct_ips(before))
}

fn distinct_ips<E: Endpoint>(mut sorted: &[E]) -> impl Iterator<Item = IpAddr> {
    std::iter::from_fn(move || {
        let ip = sorted.first()?.socket().ip();
        sorted = &sorted[sorted.partition_point(|entry| entry.socket().ip() <= ip)..];
        Some(ip)
    })
}

/// Returns the label that encodes `ip` in an SRV target: `10-0-0-7`, or 32 hexadecimal digits for IPv6.
pub(super) fn ip_label(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            format!("{a}-{b}-{c}-{d}")
        }
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    }
}

/// Parses the form that Consul gives an IPv4 address: 8 hexadecimal digits.
pub(super) fn parse_hex_ipv4_label(label: &str) -> Option<IpAddr> {
    let bits = u32::from_str_radix(label, 16).ok().filter(|bits| format!("{bits:08x}") == label)?;
    Some(Ipv4Addr::from_bits(bits).into())
}

/// The inverse of [`ip_label`].
pub(super) fn parse_ip_label(label: &str) -> Option<IpAddr> {
    let v4 = label.replace('-', ".").parse::<Ipv4Addr>().ok().map(IpAddr::V4);
    let v6 = || u128::from_str_radix(label, 16).ok().map(Ipv6Addr::from_bits).map(IpAddr::V6);
    v4.or_else(v6).filter(|ip| ip_label(*ip) == label)
}
