//! Locks of programs that end without closing their client, which is connected by TLS.

use std::fs;

use znode_tests::support::short_programs::{outlive_runtimes, take_turns};

use crate::fixture::Fixture;

#[tokio::test]
async fn lock_is_released_when_a_program_with_a_tls_connection_ends() {
    let fixture = Fixture::start().await;
    let folder = tempfile::tempdir().unwrap();
    let roots = folder.path().join("roots.pem");
    fs::write(&roots, &fixture.authority.pem).unwrap();
    let program = env!("CARGO_BIN_EXE_short-program-under-test");
    take_turns(program, &fixture.secure(), Some(&roots)).await;
    let rival = fixture.connect(fixture.trusting()).await;
    outlive_runtimes(program, &fixture.secure(), Some(&roots), &rival).await;
}
