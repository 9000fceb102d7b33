//! Recognises the contenders among the children of any node, for the command `znode holders`. It is
//! outside semver.

use super::{ContenderNode, Naming, Numbered};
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
    let all = recipes.into_iter().map(|(recipe, naming)| of_recipe(recipe, naming, children));
    all.filter(|found| !found.nodes.is_empty()).max_by_key(|found| found.nodes.len())
}

fn of_recipe(recipe: Recipe, naming: Naming, children: &[String]) -> Contenders {
    // This layout accepts the most nodes of other Rust clients.
    let options = NameOptions { layout: Layout::Kazoo, prefix: None };
    let mut nodes = Vec::new();
    let doubt = match naming.for_each_contender(children.iter(), &options, |node| nodes.push(node))
    {
        Ok(None) => mixed_names(&nodes),
        Ok(Some(ignored)) => {
            Some(format!("the child {ignored:?} has an unknown name; it may hold the lock, too"))
        }
        Err(refusal) => {
            nodes = children.iter().filter_map(|name| naming.parse_contender(name)).collect();
            Some(refusal.to_string())
        }
    };
    nodes.sort_unstable();
    let owned = |ContenderNode { sequence, mode, name }| Contender {
        name: name.to_owned(),
        sequence: sequence.0,
        mode,
    };
    Contenders { recipe, nodes: nodes.into_iter().map(owned).collect(), doubt }
}

fn mixed_names(nodes: &[ContenderNode<'_>]) -> Option<String> {
    let is_kazoos = |node: &ContenderNode<'_>| {
        Numbered::of(node.name).number(Naming::READ_WRITE.kazoo.of(node.mode)).is_some()
    };
    let doubt = "only some nodes have kazoo's names; Curator does not wait for these, and kazoo \
                 waits for the others only with extra_lock_patterns, so a waiter may hold the \
                 lock, too";
    (nodes.iter().any(is_kazoos) && !nodes.iter().all(is_kazoos)).then(|| doubt.to_owned())
}
