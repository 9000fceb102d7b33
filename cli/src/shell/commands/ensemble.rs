//! Commands about the ensemble and its members.

use serde_json::json;
use znode::{Client, Reconfig};

use crate::shell::answer::Answer;
use crate::shell::arguments::Arguments;
use crate::shell::error::CommandError;
use crate::shell::watching::Watching;

/// Returns the configuration of the ensemble, or with `-c` only the addresses for clients.
pub(super) async fn config(
    client: &Client,
    arguments: &Arguments,
    watching: &mut Watching,
) -> Result<Answer, CommandError> {
    let (config, stat) = if arguments.has("w") {
        let (config, stat, watcher) = client.get_config_watched().await?;
        watching.add_once(watcher);
        (config, stat)
    } else {
        client.get_config().await?
    };
    let config = String::from_utf8_lossy(&config);
    let answer = match arguments.has("c") {
        true => Answer::text(client_addresses(&config), "config"),
        false => Answer::text(config, "config"),
    };
    Ok(answer.with(arguments.has("s").then_some(&stat)))
}

/// Adds members to the ensemble, removes some, or replaces all.
pub(super) async fn reconfig(
    client: &Client,
    arguments: &Arguments,
) -> Result<Answer, CommandError> {
    let joining: Vec<&str> = arguments.values("add").flat_map(|added| added.split(',')).collect();
    let mut leaving: Vec<u64> = Vec::new();
    for id in arguments.values("remove").flat_map(|removed| removed.split(',')) {
        leaving.push(id.trim().parse().map_err(|_| arguments.not_a_number(id))?);
    }

    let is_incremental = !joining.is_empty() || !leaving.is_empty();
    let change = match (arguments.value("file")?, arguments.value("members")?, is_incremental) {
        (None, None, true) => Reconfig::incremental(joining, leaving),
        (None, Some(members), false) => Reconfig::members([members]),
        (Some(file), None, false) => {
            let members = read_members(file).await.map_err(|problem| arguments.problem(problem))?;
            Reconfig::members(members)
        }
        _ => {
            let problem = "expected either -file, or -members, or at least one of -add and -remove";
            return Err(arguments.problem(problem.to_owned()));
        }
    };

    let change = match arguments.value("v")? {
        Some(version) => {
            let number = i64::from_str_radix(version.trim_start_matches("0x"), 16);
            let problem = || format!("-v {version}: expected the version that `config` shows");
            change.from_config(number.map_err(|_| arguments.problem(problem()))?)
        }
        None => change,
    };

    let (config, stat) = client.reconfig(&change).await?;
    let config = String::from_utf8_lossy(&config);
    let text = format!("Committed new configuration:\n{config}");
    let answer = Answer::new(text, json!({ "config": config }));
    Ok(answer.with(arguments.has("s").then_some(&stat)))
}

pub(super) async fn sync(client: &Client, arguments: &Arguments) -> Result<Answer, CommandError> {
    client.sync(arguments.path()?).await?;
    Ok(Answer::new("Sync is OK", json!({})))
}

pub(super) fn version() -> Answer {
    let version = env!("CARGO_PKG_VERSION");
    Answer::new(format!("znode CLI version: {version}"), json!({ "version": version }))
}

async fn read_members(file: &str) -> Result<Vec<String>, String> {
    let path = std::path::PathBuf::from(file);
    let read = tokio::task::spawn_blocking(move || znode::__private::limited_file::read(&path));
    let bytes = read.await.unwrap_or_else(|error| Err(error.into()));
    let bytes = bytes.map_err(|error| format!("{file}: {error}"))?;
    let text = crate::lines::decode(&bytes).map_err(|why| format!("{file}: {why}"))?;
    members(&text).map_err(|line| {
        format!("{file}: the line {line:?} must begin with server.id=, group.id= or weight.id=")
    })
}

/// Returns the lines of a dynamic configuration file that belong to the members. If another line is
/// in the file, returns that line as an error.
fn members(text: &str) -> Result<Vec<String>, &str> {
    let mut members = Vec::new();
    let lines = text.lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with(['#', '!'])) {
        let (key, _) = line.split_once('=').ok_or(line)?;
        match key.split('.').next() {
            Some("server" | "group" | "weight") => members.push(line.to_owned()),
            // The servers choose the next version.
            _ if key.trim() == "version" => {}
            _ => return Err(line),
        }
    }
    Ok(members)
}

/// Returns the version of a configuration, and the address of each member for clients without TLS.
/// As in `zkCli`, a member without such an address leaves an empty entry.
fn client_addresses(config: &str) -> String {
    let mut version = "";
    let mut addresses = Vec::new();
    for (key, value) in config.lines().filter_map(|line| line.split_once('=')) {
        if key.trim() == "version" {
            version = value.trim();
        } else if key.trim().starts_with("server.") {
            addresses.push(client_address(value).unwrap_or_default());
        }
    }
    format!("{version} {}", addresses.join(","))
}

/// Returns the address for clients without TLS from the description of a member, which is
/// `host:port:port[:role];[[client-host:]client-port][;[tls-host:]tls-port]`. If the host for
/// clients is missing or means all interfaces, uses the host of the member.
fn client_address(member: &str) -> Option<String> {
    let (servers, client) = member.trim().split_once(';')?;
    let client = client.split(';').next().map(str::trim).filter(|plain| !plain.is_empty())?;
    let (host, port) = client.rsplit_once(':').unwrap_or(("", client));
    if !matches!(host, "" | "0.0.0.0" | "[::]" | "[0:0:0:0:0:0:0:0]") {
        return Some(client.to_owned());
    }
    let end = match servers.starts_with('[') {
        true => servers.find(']')? + 1,
        false => servers.find(':')?,
    };
    Some(format!("{}:{port}", servers.get(..end)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_addresses_of_members_are_read_from_the_configuration() {
        let config = "server.1=zk1:2888:3888:participant;0.0.0.0:2181\n\
                      server.2=[fe80::2]:2888:3888:observer;2182\n\
                      server.3=zk3:2888:3888:participant;client3:2183;client3:2283\n\
                      server.4=zk4:2888:3888:participant\n\
                      version=100000000";
        assert_eq!(client_addresses(config), "100000000 zk1:2181,[fe80::2]:2182,client3:2183,");
        assert_eq!(client_addresses(""), " ");
    }

    #[test]
    fn member_with_only_a_tls_port_has_an_empty_client_address() {
        let config = "server.1=zk1:2888:3888:participant;2181\n\
                      server.2=zk2:2888:3888:participant;;0.0.0.0:2281\n\
                      version=0";
        assert_eq!(client_addresses(config), "0 zk1:2181,");
    }

    #[test]
    fn members_are_read_from_a_dynamic_configuration_file() {
        let text = "# members\r\n server.1=a:1:2;3\n\nweight.1=2\nversion=5\n";
        assert_eq!(members(text).unwrap(), ["server.1=a:1:2;3", "weight.1=2"]);
        assert_eq!(members("server.1=a:1:2;3\ntickTime=5"), Err("tickTime=5"));
        assert_eq!(members("server.1"), Err("server.1"));
    }
}
