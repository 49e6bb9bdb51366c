//! Invalid and abusive traffic on a node's port. The node closes the connection or skips the frame, and keeps serving
//! other clients.

mod baseline;
mod descriptors;
mod failing_worker;
mod floods;
mod framed;
mod host_limit;
mod hostile_member;
mod hostile_seed;
mod hostile_team;
mod idle;
mod malformed;
mod registrations;
mod scoped_client;
mod shared;
mod sockets;
