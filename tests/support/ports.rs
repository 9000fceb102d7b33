//! Ports that a test chooses before a server listens on them, or on which no server listens.

use std::net::Ipv4Addr;

use tokio::net::TcpSocket;

/// Returns a port of 127.0.0.1 that refuses connections until a server names it and listens there.
///
/// On Linux, the operating system gives this port to no other socket until the process ends. A port
/// that is only free at the moment could go to another test, also while its server restarts. Other
/// systems do not let a server listen on a port that is still bound, so there it is only free.
pub fn reserved_port() -> u16 {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    }
    port
}

/// Returns `127.0.0.1:PORT` with a [`reserved_port`].
pub fn reserved_address() -> String {
    format!("127.0.0.1:{}", reserved_port())
}
