//! Creates the certificates of the fleets and their servers, with Java's `keytool`.

use std::path::Path;

use tokio::process::Command;
use znode_benchmarks::Error;

/// The password of all stores. The drivers know it, and the names of the clients' stores.
const PASSWORD: &str = "secret";

/// Creates a key store and a trust store for each side in `directory`, and returns the lines of
/// `zoo.cfg` for a port with mutual TLS.
///
/// The servers have PKCS #12 stores, which `keytool` writes by default. The clients have JKS stores,
/// which are cheap to open: Java's client opens them for each connection, and on this machine it
/// would take that processor time from the servers. A PKCS #12 store hashes its password `iterations`
/// times, which is most of the cost of a connection.
pub(super) async fn create(directory: &Path, iterations: u32) -> Result<Vec<String>, Error> {
    let counts = ["keyPbe", "certPbe", "mac"]
        .map(|part| format!("-J-Dkeystore.pkcs12.{part}IterationCount={iterations}"));
    let keytool = async |arguments: String| {
        let mut command = Command::new("keytool");
        command.current_dir(directory).args(arguments.split(' ')).args(["-storepass", PASSWORD]);
        command.args(&counts);
        // The tool also reports each success, so its messages are shown only after a failure.
        let output = command.kill_on_drop(true).output().await;
        let output = output.map_err(|error| format!("keytool: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        let messages = [output.stdout, output.stderr].concat();
        Err(format!("keytool {arguments}: {}", String::from_utf8_lossy(&messages)))
    };

    let server = ("server", "pkcs12");
    let client = ("client", "jks");
    for ((side, format), (peer, peer_format)) in [(server, client), (client, server)] {
        let keys = format!("-alias {side} -keystore {side}.{format} -storetype {format}");
        let trust = format!("-keystore {peer}-trust.{peer_format} -storetype {peer_format}");
        let key = format!("-keyalg EC -groupname secp256r1 -keypass {PASSWORD}");
        keytool(format!("-genkeypair {keys} {key} -dname CN={side} -ext san=ip:127.0.0.1")).await?;
        keytool(format!("-exportcert {keys} -file {side}.der")).await?;
        keytool(format!("-importcert -noprompt -alias {side} -file {side}.der {trust}")).await?;
    }

    let mut config = vec![
        "secureClientPort=free".to_owned(),
        "secureClientPortAddress=127.0.0.1".to_owned(),
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory".to_owned(),
    ];
    for (store, file) in [("keyStore", "server.pkcs12"), ("trustStore", "server-trust.pkcs12")] {
        config.push(format!("ssl.{store}.location={}", directory.join(file).display()));
        config.push(format!("ssl.{store}.type=PKCS12"));
        config.push(format!("ssl.{store}.password={PASSWORD}"));
    }
    Ok(config)
}
