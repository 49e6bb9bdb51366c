//! What strangers may do to the ports of a cluster: that connection is closed or the frame passed over, and
//! everybody else is served meanwhile.

mod descriptors;
mod endless;
mod hostile_member;
mod hostile_seed;
mod nonsense;
mod one_host;
mod registrations;
mod shared;
mod sockets;
mod too_much;
mod usual;
