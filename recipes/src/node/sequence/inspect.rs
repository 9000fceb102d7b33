//! Recognises the contenders among the children of any node, for the `znode holders` command. It is
//! outside semver.

use super::{ContenderNode, Naming, NumberedName};
use crate::node::{Layout, Mode, NameOptions};

/// The recipe to which contenders belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recipe {
    /// A mutex, or an election that is made of one.
    Lock,
    /// A read-write lock.
    ReadWriteLock,
    /// A leader latch.
    Election,
    /// The leases of a semaphore.
    Semaphore,
}

/// The contenders below one node.
#[derive(Debug)]
pub struct Contenders {
    /// The recipe that has the most nodes there.
    pub recipe: Recipe,
    /// Its nodes, in their order.
    pub nodes: Vec<Contender>,
    /// Why other clients than the first ones may hold the lock, or none.
    pub doubt: Option<String>,
}

/// The node of a client that holds or wants a lock.
#[derive(Debug)]
pub struct Contender {
    /// The name of the node.
    pub name: String,
    /// Its sequence number.
    pub sequence: i32,
    /// How the client wants to hold the lock.
    pub mode: Mode,
}

/// Returns the contenders among these children, or `None` if there are none.
pub fn contenders(children: &[String]) -> Option<Contenders> {
    // Of equal counts the last one wins, because kazoo names writers like the nodes of a mutex.
    let recipes = [
        (Recipe::Semaphore, Naming::LEASE),
        (Recipe::Election, Naming::LATCH),
        (Recipe::ReadWriteLock, Naming::READ_WRITE),
        (Recipe::Lock, Naming::LOCK),
    ];

    recipes
        .into_iter()
        .map(|(recipe, naming)| contenders_of_recipe(recipe, naming, children))
        .filter(|found| !found.nodes.is_empty())
        .max_by_key(|found| found.nodes.len())
}

fn contenders_of_recipe(recipe: Recipe, naming: Naming, children: &[String]) -> Contenders {
    // This layout accepts the most nodes of other Rust clients.
    let options = NameOptions { layout: Layout::Kazoo, prefix: None };
    let mut nodes = Vec::new();
    let ignored = naming.for_each_contender(children.iter(), &options, |node| nodes.push(node));

    let doubt = match ignored {
        Ok(None) => mixed_layouts_warning(&nodes),
        Ok(Some(ignored)) => {
            Some(format!("the child {ignored:?} has an unknown name; it may hold the lock, too"))
        }
        Err(refusal) => {
            // The search may have stopped at the refused child, so `nodes` can be incomplete.
            nodes = children.iter().filter_map(|name| naming.parse_contender(name)).collect();
            Some(refusal.to_string())
        }
    };

    nodes.sort_unstable();
    let nodes = nodes
        .into_iter()
        .map(|node| Contender {
            name: node.name.to_owned(),
            sequence: node.sequence.0,
            mode: node.mode,
        })
        .collect();
    Contenders { recipe, nodes, doubt }
}

/// Returns a warning if some of the nodes, but not all, have kazoo's names.
fn mixed_layouts_warning(nodes: &[ContenderNode<'_>]) -> Option<String> {
    if !nodes.iter().any(has_kazoo_name) || nodes.iter().all(has_kazoo_name) {
        return None;
    }

    let warning = "only some nodes have kazoo's names; Curator does not wait for these, and kazoo \
                   waits for the others only with extra_lock_patterns, so a waiter may hold the \
                   lock, too";
    Some(warning.to_owned())
}

fn has_kazoo_name(node: &ContenderNode<'_>) -> bool {
    let marker = Naming::READ_WRITE.kazoo.for_mode(node.mode);
    NumberedName::parse(node.name).sequence_after(marker).is_some()
}
