//! Commands about identities and ACLs.

use std::pin::pin;

use futures::StreamExt;
use serde_json::json;
use znode::__private::acl::split_entry;
use znode::{Acl, Client};

use crate::commands::acl::{set, set_all};
use crate::commands::catch_up;
use crate::shell::answer::Answer;
use crate::shell::arguments::Arguments;
use crate::shell::error::CommandError;
use crate::shell::text::one_line;
use crate::values::{check_typed_acl, typed_acl_entry};

pub(super) async fn authenticate(
    client: &Client,
    arguments: &Arguments,
) -> Result<Answer, CommandError> {
    let identity = arguments.find(1).unwrap_or_default();
    client.add_auth(arguments.word(0)?, identity).await?;
    Ok(Answer::done())
}

pub(super) async fn get_acl(
    client: &Client,
    arguments: &Arguments,
) -> Result<Answer, CommandError> {
    let (acl, stat) = client.get_acl(arguments.path()?).await?;
    let entries: Vec<_> =
        acl.iter().map(|entry| one_line(&entry.to_string()).into_owned()).collect();
    let answer = Answer::new(entries.join("\n"), json!({ "acl": entries }));
    Ok(answer.with(arguments.has("s").then_some(&stat)))
}

/// Replaces the ACL of a node, and with `-R` also those of all nodes below it. If
/// some of these cannot be changed, the others are still changed, and the first error is returned.
pub(super) async fn set_acl(
    client: &Client,
    arguments: &Arguments,
) -> Result<Answer, CommandError> {
    let path = arguments.path()?;
    let version = arguments.version()?;
    let acl = parse_acl(arguments.word(1)?).map_err(|problem| arguments.problem(problem))?;

    catch_up(client, path).await?;
    if !arguments.has("R") {
        let (_, stat) = set(client, path, &acl, version).await?;
        return Ok(Answer::done().with(arguments.has("s").then_some(&stat)));
    }

    let mut changes = pin!(set_all(client, path, &acl, version));
    let mut first_error = None;
    while let Some(changed) = changes.next().await {
        first_error = first_error.or(changed.err());
    }
    first_error.map_or(Ok(Answer::done()), |error| Err(error.into()))
}

pub(super) async fn who_am_i(client: &Client) -> Result<Answer, CommandError> {
    let mut infos = client.who_am_i().await?;
    infos.sort_unstable();
    let mut text = "Auth scheme: User".to_owned();
    for info in &infos {
        text.push_str(&format!("\n{}: {}", one_line(&info.scheme), one_line(&info.user)));
    }
    let names: Vec<_> = infos.iter().map(|info| format!("{}:{}", info.scheme, info.user)).collect();
    Ok(Answer::new(text, json!({ "names": names })))
}

/// Parses an ACL: entries `scheme:id:permissions`, separated by commas. An id may
/// contain colons, and the id of a certificate (`x509`) also commas.
pub(super) fn parse_acl(text: &str) -> Result<Vec<Acl>, String> {
    let mut entries: Vec<String> = Vec::new();
    for part in text.split(',') {
        match entries.last_mut() {
            Some(open) if open.starts_with("x509:") && !is_complete(open) => {
                open.push(',');
                open.push_str(part);
            }
            _ => entries.push(part.to_owned()),
        }
    }
    let acl = entries.iter().map(|entry| parse_entry(entry)).collect::<Result<Vec<_>, _>>()?;
    check_typed_acl(&acl).map(|()| acl)
}

/// Returns whether an ACL entry ends with permissions, and so is complete.
fn is_complete(entry: &str) -> bool {
    split_entry(entry).is_ok()
}

fn parse_entry(entry: &str) -> Result<Acl, String> {
    if !is_complete(entry) {
        // The rest of the entry may contain a password.
        let scheme = entry.split(':').next().unwrap_or_default();
        return Err(format!(
            "the ACL entry that begins with \"{scheme}\" is malformed: expected \
             scheme:id:permissions, such as world:anyone:cdrwa"
        ));
    }
    typed_acl_entry(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_access_control_entries_can_be_parsed() {
        for text in [
            "world:anyone:r",
            "auth::cdrwa",
            "auth:bob:secret:cdrwa",
            "ip:127.0.0.1:rw,world:anyone:",
            "x509:CN=client,OU=interop,O=znode:cdrwa,world:anyone:r",
        ] {
            let entries = parse_acl(text).unwrap();
            let printed: Vec<_> = entries.iter().map(Acl::to_string).collect();
            assert_eq!(printed.join(","), text);
        }
        assert_eq!(parse_acl("world:anyone:awrdc").unwrap(), [Acl::open()]);
    }

    #[test]
    fn error_about_an_access_control_entry_does_not_contain_its_id() {
        for text in ["x", "world:r", "world:anyone:rx", "world:anyone:r,x", "", "auth:bob:key:x"] {
            let problem = parse_acl(text).unwrap_err();
            assert!(problem.contains("expected scheme:id:permissions"), "{text}: {problem}");
            assert!(!problem.contains("bob") && !problem.contains("key"), "{text}: {problem}");
        }
        assert!(parse_acl("world:bob:r").unwrap_err().contains("\"anyone\""));
    }
}
