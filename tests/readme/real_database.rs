//! The manual's way to reach a real database from an exploration. A loopback socket stands for it.

use znode::Client;
use znode_testing::{Simulation, World};

async fn execute<T: Send + 'static>(
    world: &World,
    client: &Client,
    name: &str,
    statement: impl FnOnce() -> T + Send + 'static,
) -> T {
    let arrive = || std::thread::spawn(statement).join().unwrap();
    world.external_write(client, name, arrive).await
}

/// Uses a socket in its own runtime, as the `postgres` crate does.
fn round_trip() -> std::io::Result<usize> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    runtime.block_on(async {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
        socket.send_to(b"row", socket.local_addr()?).await?;
        socket.recv(&mut [0; 8]).await
    })
}

#[test]
fn blocking_driver_is_reached_through_a_helper_thread() {
    let program = async |servers: String, world: World| {
        let client = Client::connect(&servers).await.ok()?;
        Some(execute(&world, &client, "read a row", round_trip).await.unwrap())
    };
    let explored = Simulation::new(1).pair_limit(0).explore(async |world| {
        let len = world.program(|servers| program(servers, world.clone())).await.flatten();
        assert!(len == Some(3) || world.has_fault());
        Ok(())
    });
    assert!(explored.warnings.is_empty(), "{explored}");
}
