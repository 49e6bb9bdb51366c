//! Invalid and abusive traffic on a node's port. The node closes the connection or skips the frame, and keeps serving
//! other clients.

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
