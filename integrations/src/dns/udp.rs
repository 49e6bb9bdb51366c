//! A UDP socket that answers from the destination address of each query.
//!
//! On a socket that is bound to all addresses, the kernel chooses the source by its routes. A client discards an answer
//! from any address but the one that it queried. This module sets the source address only on Linux.

use std::io;
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Socket, Type};
use tokio::net::UdpSocket;

/// The two ends of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    pub(super) client: SocketAddr,
    /// The address that the client has asked. It is unspecified if the system does not report it.
    pub(super) asked: IpAddr,
}

pub(super) fn bind(at: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(at), Type::DGRAM, None)?;
    if at.is_ipv6() && at.ip().is_unspecified() {
        // As for TCP, `[::]` accepts both address families where the system allows it.
        let _ = socket.set_only_v6(false);
    }
    socket.bind(&at.into())?;
    socket.set_nonblocking(true)?;
    let socket = socket.into();
    #[cfg(target_os = "linux")]
    linux::report_destinations(&socket, at)?;
    Ok(socket)
}

#[cfg(target_os = "linux")]
pub(super) use linux::{receive, send};

#[cfg(not(target_os = "linux"))]
pub(super) async fn receive(socket: &UdpSocket, packet: &mut [u8]) -> io::Result<(usize, Ends)> {
    let (length, client) = socket.recv_from(packet).await?;
    Ok((length, Ends { client, asked: socket.local_addr()?.ip() }))
}

#[cfg(not(target_os = "linux"))]
pub(super) async fn send(socket: &UdpSocket, packet: &[u8], ends: Ends) -> io::Result<usize> {
    socket.send_to(packet, ends.client).await
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io::{IoSlice, IoSliceMut};
    use std::net::Ipv4Addr;
    use std::os::fd::AsRawFd;

    use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
    use nix::sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
    };
    use tokio::io::Interest;

    use super::{Ends, IpAddr, SocketAddr, UdpSocket, io};

    /// Makes the kernel report the destination of each packet. An IPv6 socket reports IPv4 addresses in mapped form.
    pub(super) fn report_destinations(socket: &std::net::UdpSocket, at: SocketAddr) -> io::Result<()> {
        Ok(match at {
            SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true),
            SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true),
        }?)
    }

    pub(in crate::dns) async fn receive(socket: &UdpSocket, packet: &mut [u8]) -> io::Result<(usize, Ends)> {
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let receive = || {
            let mut parts = [IoSliceMut::new(packet)];
            let received = recvmsg::<SockaddrStorage>(
                socket.as_raw_fd(),
                &mut parts,
                Some(&mut control),
                MsgFlags::empty(),
            )?;
            let asked = received.cmsgs()?.find_map(|message| match message {
                ControlMessageOwned::Ipv4PacketInfo(info) => {
                    Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into())
                }
                ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
                _ => None,
            });
            let client = received.address.and_then(|client| {
                let v4 = client.as_sockaddr_in().map(|client| SocketAddr::from(*client));
                v4.or_else(|| client.as_sockaddr_in6().map(|client| SocketAddr::from(*client)))
            });
            let (client, asked) = client.zip(asked).ok_or(io::ErrorKind::InvalidData)?;
            Ok((received.bytes, Ends { client, asked }))
        };
        socket.async_io(Interest::READABLE, receive).await
    }

    pub(in crate::dns) async fn send(socket: &UdpSocket, packet: &[u8], ends: Ends) -> io::Result<usize> {
        // With the interface 0, the routes or the scope of a link-local client choose it.
        let (v4, v6);
        let source = match ends.asked {
            IpAddr::V4(ip) => {
                let ipi_spec_dst = in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
                v4 = in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr: in_addr { s_addr: 0 } };
                ControlMessage::Ipv4PacketInfo(&v4)
            }
            IpAddr::V6(ip) => {
                v6 = in6_pktinfo { ipi6_ifindex: 0, ipi6_addr: in6_addr { s6_addr: ip.octets() } };
                ControlMessage::Ipv6PacketInfo(&v6)
            }
        };
        let client = SockaddrStorage::from(ends.client);
        let send = || {
            Ok(sendmsg(
                socket.as_raw_fd(),
                &[IoSlice::new(packet)],
                &[source],
                MsgFlags::empty(),
                Some(&client),
            )?)
        };
        socket.async_io(Interest::WRITABLE, send).await
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The route to 127.0.0.1 would choose that address as the source, and the connected client would discard it.
    #[tokio::test]
    async fn answer_comes_from_the_address_that_was_asked() {
        let has_ipv6 = std::net::UdpSocket::bind("[::1]:0").is_ok();
        for at in ["0.0.0.0:0"].into_iter().chain(has_ipv6.then_some("[::]:0")) {
            let server = UdpSocket::from_std(bind(at.parse().unwrap()).unwrap()).unwrap();
            let asked = SocketAddr::from(([127, 0, 0, 2], server.local_addr().unwrap().port()));
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.connect(asked).await.unwrap();
            client.send(b"query").await.unwrap();
            let (length, ends) = receive(&server, &mut [0; 16]).await.unwrap();
            assert_eq!((length, ends.asked.to_canonical()), (5, asked.ip()));
            send(&server, b"answer", ends).await.unwrap();
            let answer = tokio::time::timeout(Duration::from_secs(30), client.recv(&mut [0; 16])).await;
            assert_eq!(answer.unwrap().unwrap(), 6, "{at}");
        }
    }
}
