//! `lock` in scripts: the exit code for a lock that is taken, and settings from a pipe.

use znode_recipes::Mutex;

use crate::fixture::{Fixture, run, soon};

#[tokio::test]
async fn conflict_exit_code_replaces_only_the_code_and_message_of_a_taken_lock() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let _guard = soon(Mutex::new(&client, "/taken").lock()).await.unwrap();
    for (options, code) in [
        (["--no-wait", "-E0", "/taken"], 0),
        (["--timeout=10ms", "--conflict-exit-code=75", "/taken"], 75),
        (["--no-wait", "-E0", "/free"], 124),
    ] {
        let arguments = [&["lock"][..], &options, &["--", "sh", "-c", "exit 124"]].concat();
        let ran = fixture.run(&arguments).await;
        assert_eq!((ran.code, &ran.errors[..], ran.out.len()), (code, "", 0), "{options:?}");
    }
    fixture.run(&["lock", "-E0", "/free", "--", "true"]).await.failed(2, "--no-wait");
    fixture.ok(&["create", "/denied", "--acl", "world:anyone:r"]).await;
    let denied = fixture.run(&["lock", "--no-wait", "-E0", "/denied", "--", "true"]).await;
    denied.failed(125, "permission denied");
}

#[tokio::test]
async fn settings_of_a_lock_can_come_from_a_pipe() {
    let fixture = Fixture::start().await;
    let settings = format!("[a]\nconnect = {:?}\n", fixture.connect_string());
    for file in ["<(cat)", "/dev/stdin"] {
        let line = format!("ZNODE_CONFIG={file} \"$ZNODE\" --ensemble a lock /l -- echo held");
        let ran = run(fixture.other("bash", &["-c", &line]), settings.as_bytes()).await;
        assert_eq!(ran.text(), "held\n");
    }
}
