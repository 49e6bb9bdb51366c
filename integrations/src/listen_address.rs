//! The syntax that the options of all listeners share.

use std::net::SocketAddr;

use coterie_common::net::options::parse_bind_address;

/// Parses the value of `--http`, `--http-monitor`, `--consul` or `--dns`. A bare port binds to 127.0.0.1.
pub fn parse_listen_address(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<u16>() {
        Ok(port) => Ok(([127, 0, 0, 1], port).into()),
        Err(_) => parse_bind_address(text).ok_or_else(|| format!("expected PORT or IP:PORT, got {text:?}")),
    }
}
