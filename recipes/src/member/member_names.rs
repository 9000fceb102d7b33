//! Converts the members of a group to the names and the data of nodes, and back.

use std::collections::BTreeMap;

use crate::error::RecipeError;
use crate::node::Layout;

/// The suffix of each member's node name in a kazoo `Party`. A unique prefix comes before it.
const PARTY_SUFFIX: &str = "__party__";

/// Returns the name of the node for a new member of a group.
pub(super) fn node_name(layout: Layout, id: &str, guid: &str) -> String {
    match layout {
        Layout::Curator | Layout::GoZookeeper => id.to_owned(),
        Layout::Kazoo => format!("{}{PARTY_SUFFIX}", guid.replace('-', "")),
    }
}

/// Returns the data of the node for a member of a group: its payload or, in a kazoo `Party`, its
/// id.
///
/// # Errors
/// Returns `InvalidArgument` if there is a payload, but the layout does not support payloads.
pub(super) fn node_data<'a>(
    layout: Layout,
    group: &str,
    id: &'a str,
    payload: &'a [u8],
) -> Result<&'a [u8], RecipeError> {
    match layout {
        Layout::Curator | Layout::GoZookeeper => Ok(payload),
        Layout::Kazoo if payload.is_empty() => Ok(id.as_bytes()),
        Layout::Kazoo => {
            let message = "a group with Layout::Kazoo stores no payloads; join without a payload, \
                           or use another layout";
            Err(RecipeError::invalid_argument(group, message))
        }
    }
}

/// Returns the payloads of the members by their ids. `children` contains the data of the group's
/// child nodes by their names.
pub(super) fn decode_members(
    layout: Layout,
    children: BTreeMap<String, Vec<u8>>,
) -> BTreeMap<String, Vec<u8>> {
    if layout != Layout::Kazoo {
        return children;
    }

    let mut members = BTreeMap::new();
    for (name, data) in children {
        if !name.contains(PARTY_SUFFIX) {
            continue;
        }
        match String::from_utf8(data) {
            Ok(id) => {
                members.insert(id, Vec::new());
            }
            Err(error) => tracing::warn!(
                node = name,
                %error,
                "ignoring a group member, because the data of its node is not UTF-8"
            ),
        }
    }
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUID: &str = "6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1";

    #[test]
    fn id_of_a_kazoo_member_is_read_from_its_node_data() {
        let ours = node_name(Layout::Kazoo, "host/1", GUID);
        assert_eq!(ours, "6c0ae3f50f4c4bd3a3d27e0c2bf9d5c1__party__");
        let data = node_data(Layout::Kazoo, "/p", "host/1", b"").unwrap().to_vec();
        let children = [
            (ours, data),
            ("0__party__".to_owned(), b"host-2".to_vec()),
            ("1__party__".to_owned(), vec![0xff]),
            ("stranger".to_owned(), b"host-3".to_vec()),
        ];
        let seen = decode_members(Layout::Kazoo, children.clone().into());
        assert_eq!(
            seen.into_iter().collect::<Vec<_>>(),
            [("host-2".to_owned(), vec![]), ("host/1".to_owned(), vec![])]
        );
        assert_eq!(decode_members(Layout::Curator, children.clone().into()), children.into());
    }

    #[test]
    fn id_of_a_curator_member_is_its_node_name() {
        assert_eq!(node_name(Layout::Curator, "host-1", GUID), "host-1");
        assert_eq!(node_data(Layout::Curator, "/g", "host-1", b"idle").unwrap(), b"idle");
        assert_eq!(node_data(Layout::Kazoo, "/g", "host-1", b"idle").unwrap_err().path(), "/g");
    }
}
