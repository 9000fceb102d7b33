//! The command still reads the files of released revisions, which are in `tests/released/stored`.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use znode::__private::get_nullable_data;
use znode::Acl;
use znode_testing::{ClientAuth, InstanceSpec, ServerTls, TestingServer};
use znode_tests::support::after_all_releases;
use znode_tests::support::pki::{Authority, Validity};

use crate::fixture::{Fixture, SUPER, program, run, soon};

/// Returns the path of a file in the folder `tests/` of the repository.
fn test_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests").join(name)
}

#[tokio::test]
async fn exports_of_released_revisions_can_be_imported_and_compared() {
    for (name, acl) in [
        ("0d719cc9/export", Acl::read_only()),
        ("0d719cc9/export-no-acl", Acl::open()),
        ("53683d97/export", Acl::read_only()),
        ("53683d97/export-no-acl", Acl::open()),
        ("0a5a0450/export", Acl::read_only()),
        ("0a5a0450/export-no-acl", Acl::open()),
        ("bd513e01/export", Acl::read_only()),
        ("bd513e01/export-no-acl", Acl::open()),
        ("10b30d1b/export", Acl::read_only()),
        ("10b30d1b/export-no-acl", Acl::open()),
        ("9be6f913/export", Acl::read_only()),
        ("9be6f913/export-no-acl", Acl::open()),
        ("9d23ec4e/export", Acl::read_only()),
        ("9d23ec4e/export-no-acl", Acl::open()),
        ("12d8f5fe/export", Acl::read_only()),
        ("12d8f5fe/export-no-acl", Acl::open()),
        ("e504f394/export", Acl::read_only()),
        ("e504f394/export-no-acl", Acl::open()),
        ("cf19380b/export", Acl::read_only()),
        ("cf19380b/export-no-acl", Acl::open()),
        ("498c256a/export", Acl::read_only()),
        ("498c256a/export-no-acl", Acl::open()),
        ("1d792261/export", Acl::read_only()),
        ("1d792261/export-no-acl", Acl::open()),
        ("af1d7054/export", Acl::read_only()),
        ("af1d7054/export-no-acl", Acl::open()),
        ("a7ed5f22/export", Acl::read_only()),
        ("a7ed5f22/export-no-acl", Acl::open()),
        ("3620c510/export", Acl::read_only()),
        ("3620c510/export-no-acl", Acl::open()),
        ("0.2.0/export", Acl::read_only()),
        ("0.2.0/export-no-acl", Acl::open()),
        ("0.3.0/export", Acl::read_only()),
        ("0.3.0/export-no-acl", Acl::open()),
    ] {
        let file = test_file(&format!("released/stored/{name}.jsonl"));
        let exported = fs::read(file).unwrap();
        let fixture = Fixture::start().await;
        fixture.run_with(&["import", "/copy"], &exported).await.text();
        assert_eq!(fixture.run_with(&["diff", "/copy", "--file", "-"], &exported).await.text(), "");

        let client = fixture.client().await;
        for (path, expected) in [
            ("/copy", &b""[..]),
            ("/copy/text", "two\n\"lines\" für π".as_bytes()),
            ("/copy/text/ü child", b"below"),
            ("/copy/binary", &[0xff, 0, 0x80]),
            ("/copy/read-only", b"fixed"),
        ] {
            assert_eq!(soon(client.get_data(path)).await.unwrap().0, expected, "{name}: {path}");
        }
        assert_eq!(soon(client.get_acl("/copy/read-only")).await.unwrap().0, [acl], "{name}");
    }
}

#[tokio::test]
async fn null_data_and_the_counter_in_exports_of_released_revisions_are_restored() {
    for revision in [
        "53683d97", "0a5a0450", "bd513e01", "10b30d1b", "9be6f913", "9d23ec4e", "12d8f5fe",
        "e504f394", "cf19380b", "498c256a", "1d792261", "af1d7054", "a7ed5f22", "3620c510",
        "0.2.0", "0.3.0",
    ] {
        let file = test_file(&format!("released/stored/{revision}/export-numbered.jsonl"));
        let fixture = Fixture::start().await;
        fixture.run_with(&["import", "/copy"], &fs::read(file).unwrap()).await.text();
        assert_eq!(
            soon(get_nullable_data(&fixture.client().await, "/copy")).await.unwrap().0,
            None
        );
        assert_eq!(fixture.ok(&["create", "-s", "/copy/job-"]).await, "/copy/job-0000000008\n");
    }
}

#[tokio::test]
async fn imports_that_53683d97_has_left_unfinished_are_completed() {
    complete_imports("53683d97", "~ /b (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_0a5a0450_has_left_unfinished_are_completed() {
    complete_imports("0a5a0450", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_bd513e01_has_left_unfinished_are_completed() {
    complete_imports("bd513e01", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_10b30d1b_has_left_unfinished_are_completed() {
    complete_imports("10b30d1b", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_9be6f913_has_left_unfinished_are_completed() {
    complete_imports("9be6f913", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_9d23ec4e_has_left_unfinished_are_completed() {
    complete_imports("9d23ec4e", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_12d8f5fe_has_left_unfinished_are_completed() {
    complete_imports("12d8f5fe", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_e504f394_has_left_unfinished_are_completed() {
    complete_imports("e504f394", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_cf19380b_has_left_unfinished_are_completed() {
    complete_imports("cf19380b", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_498c256a_has_left_unfinished_are_completed() {
    complete_imports("498c256a", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_1d792261_has_left_unfinished_are_completed() {
    complete_imports("1d792261", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_af1d7054_has_left_unfinished_are_completed() {
    complete_imports("af1d7054", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_a7ed5f22_has_left_unfinished_are_completed() {
    complete_imports("a7ed5f22", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_3620c510_has_left_unfinished_are_completed() {
    complete_imports("3620c510", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_0_2_0_has_left_unfinished_are_completed() {
    complete_imports("0.2.0", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[tokio::test]
async fn imports_that_0_3_0_has_left_unfinished_are_completed() {
    complete_imports("0.3.0", "~ /a (acl)\n~ /c (acl)\n").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_10b30d1b_has_recorded_still_counts() {
    check_cooldown("10b30d1b").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_9be6f913_has_recorded_still_counts() {
    check_cooldown("9be6f913").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_9d23ec4e_has_recorded_still_counts() {
    check_cooldown("9d23ec4e").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_12d8f5fe_has_recorded_still_counts() {
    check_cooldown("12d8f5fe").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_e504f394_has_recorded_still_counts() {
    check_cooldown("e504f394").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_cf19380b_has_recorded_still_counts() {
    check_cooldown("cf19380b").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_498c256a_has_recorded_still_counts() {
    check_cooldown("498c256a").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_1d792261_has_recorded_still_counts() {
    check_cooldown("1d792261").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_af1d7054_has_recorded_still_counts() {
    check_cooldown("af1d7054").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_a7ed5f22_has_recorded_still_counts() {
    check_cooldown("a7ed5f22").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_3620c510_has_recorded_still_counts() {
    check_cooldown("3620c510").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_0_2_0_has_recorded_still_counts() {
    check_cooldown("0.2.0").await;
}

#[cfg(unix)]
#[tokio::test]
async fn cooldown_that_0_3_0_has_recorded_still_counts() {
    check_cooldown("0.3.0").await;
}

#[cfg(unix)]
async fn check_cooldown(revision: &str) {
    let (server, _copy) = start_with_data_of(revision).await;
    // The run was less than a hundred years ago, and more than a millisecond.
    for (cooldown, output) in [("876000h", ""), ("1ms", "ran\n")] {
        let mut lock =
            program(&["lock", "--cooldown", cooldown, "/locks/backup", "--", "echo", "ran"]);
        lock.env("ZNODE_CONNECT", server.connect_string());
        assert_eq!(run(lock, b"").await.text(), output);
    }
}

/// Starts a server with a copy of the data that a revision has stored, and returns both.
async fn start_with_data_of(revision: &str) -> (TestingServer, TempDir) {
    let stored = test_file(&format!("released/stored/{revision}"));
    let copy = tempfile::tempdir().unwrap();
    fs::create_dir(copy.path().join("version-2")).unwrap();
    for file in ["version-2/log.1", "version-2/snapshot.0"] {
        fs::copy(stored.join(file), copy.path().join(file)).unwrap();
    }

    let spec = InstanceSpec::new()
        .data_dir(copy.path())
        .super_digest(SUPER)
        .started_at(after_all_releases());
    (soon(TestingServer::start_with(spec)).await.unwrap(), copy)
}

/// `unfinished` is what `diff` prints for the interrupted imports.
async fn complete_imports(revision: &str, unfinished: &str) {
    let (server, _copy) = start_with_data_of(revision).await;
    let input = test_file(&format!("released/stored/{revision}/interrupted.jsonl"));
    let input = fs::read(input).unwrap();
    let znode = async |arguments: &[&str], user: Option<&str>| {
        let mut command = program(arguments);
        command.env("ZNODE_CONNECT", format!("{}/interrupted", server.connect_string()));
        command.envs(user.map(|user| ("ZNODE_AUTH", format!("digest:{user}:secret"))));
        run(command, &input).await
    };
    for (root, user) in [("/anonymous", None), ("/operator", Some("operator"))] {
        let diff = ["diff", root, "--file", "-"];
        assert_eq!(znode(&diff, Some("super")).await.out, unfinished.as_bytes());
        znode(&["import", root], user).await.text();
        assert_eq!(znode(&diff, Some("super")).await.text(), "");
        assert_eq!(znode(&["acl", "get", root], None).await.text(), "world:anyone:cdrwa\n");
    }
    let import = znode(&["import", "/existing"], Some("operator")).await;
    if revision == "53683d97" {
        // Below an existing node, this revision has left no mark before its first private node.
        import.failed(5, "add --skip-unreadable");
        znode(&["import", "--skip-unreadable", "/existing"], Some("operator")).await.text();
    } else {
        import.text();
    }
    assert_eq!(znode(&["diff", "/existing", "--file", "-"], Some("super")).await.text(), "");
}

#[tokio::test]
async fn each_setting_in_the_ensembles_toml_of_0d719cc9_has_its_effect() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released-ensembles");
    fs::create_dir_all(&folder).unwrap();
    for name in ["billing.pem", "aes256.key"] {
        fs::copy(test_file("secure/testdata").join(name), folder.join(name)).unwrap();
    }
    let authority = Authority::new("ca");
    fs::write(folder.join("ca.pem"), &authority.pem).unwrap();
    let only_common_name = authority.issue("localhost", &[], Validity::Now);
    let tls = ServerTls::new(only_common_name.pem, only_common_name.key)
        .client_certificates(ClientAuth::Need, fs::read(folder.join("billing.pem")).unwrap());
    let spec = InstanceSpec::new().tls(tls).sasl_user("bob", "secret");
    let server = soon(TestingServer::start_with(spec)).await.unwrap();
    let settings = fs::read_to_string(test_file("released/stored/0d719cc9/ensembles.toml"))
        .unwrap()
        .replace("SECURE_PORT", &server.secure_address().unwrap().port().to_string())
        .replace("127.0.0.1:PORT", &server.connect_string());
    let file = folder.join("ensembles.toml");
    fs::write(&file, settings).unwrap();

    for (arguments, expected) in [
        (&["shell"][..], &["digest: ann"][..]),
        (
            &["shell", "--ensemble", "identities"],
            &["digest: ann", "digest: carl", "[config, quota]"],
        ),
        (&["shell", "--ensemble", "sasl"], &["sasl: bob"]),
        (&["shell", "--ensemble", "secure"], &["x509: CN=billing"]),
    ] {
        let mut shell = program(arguments);
        shell.env("ZNODE_CONFIG", &file);
        let ran = run(shell, b"whoami\nls /\n").await;
        let printed = String::from_utf8_lossy(&ran.out);
        assert_eq!(ran.code, 0, "{arguments:?}: {}", ran.errors);
        for line in expected {
            assert!(printed.contains(line), "{arguments:?}: no {line:?} in {printed}");
        }
    }
}
