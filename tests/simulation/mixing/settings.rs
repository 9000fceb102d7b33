//! How processes publish and follow settings. Checks that a version has one content, that no member
//! goes back, and that each member gets its settings in the end.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{sleep, timeout};
use znode::Zxid;
use znode_recipes::{
    Configuration, Latest, PublishedSettings, RecipeError, RecipeErrorKind, Rollout, Settings,
    Subscription,
};

use super::calls::{Effect, HandleScope};
use super::errors::CallContext;
use super::exemptions::Exemption;
use super::handles::new_handle;
use super::history::{History, Incarnation};
use super::process::Process;
use super::views::text;
use super::{POLL, Run, locked, server_path};

const SETTINGS: &str = "/settings";
/// The number of versions that the recipe keeps.
const KEPT_VERSIONS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The effect of each call with new settings. Its index is their content.
    publications: Vec<Effect>,
    /// The content of each version, as its publisher or its first reader knows it, and the newest
    /// transaction that this process had seen before.
    versions: BTreeMap<u64, (usize, Zxid)>,
    /// The versions that a successful `publish` or `stage` has named as the one in force, each with
    /// a transaction before that call.
    replaced: BTreeMap<u64, Zxid>,
}

/// Settings with the same number in two nodes, so that a torn read shows. Members, which are
/// strict, refuse some numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pair<const IS_STRICT: bool>(usize, usize);

type Publisher = Configuration<Pair<false>>;

impl Observations {
    pub(super) fn after_restore(&self) -> Self {
        Self { publications: vec![Effect::Unknown; self.publications.len()], ..Self::default() }
    }
}

impl<const IS_STRICT: bool> Settings for Pair<IS_STRICT> {
    type Invalid = &'static str;

    fn to_tree(&self) -> BTreeMap<String, Vec<u8>> {
        let nodes = [("first", self.0), ("more/second", self.1)];
        nodes.map(|(path, number)| (path.to_owned(), number.to_string().into_bytes())).into()
    }

    fn from_tree(tree: &BTreeMap<String, Vec<u8>>) -> Result<Self, Self::Invalid> {
        let first = number_at(tree, "first").ok_or("incomplete")?;
        let second = number_at(tree, "more/second").ok_or("incomplete")?;
        if IS_STRICT && !is_valid(first) { Err("refused") } else { Ok(Self(first, second)) }
    }
}

fn number_at(tree: &BTreeMap<String, Vec<u8>>, path: &str) -> Option<usize> {
    String::from_utf8_lossy(tree.get(path)?).parse().ok()
}

/// Returns whether members accept settings with this number.
fn is_valid(content: usize) -> bool {
    content % 4 != 3
}

/// Follows the settings as a member, and concurrently changes them as a publisher.
pub(super) async fn configuration(process: &Process) -> Option<()> {
    process
        .with_background_steps(follow(process), || change(process, cached_publisher(process)))
        .await
}

fn cached_publisher(process: &Process) -> Publisher {
    process.cached_handle(SETTINGS, || {
        new_handle!(process, Publisher(SETTINGS)).with_history(KEPT_VERSIONS)
    })
}

/// Makes a random change that the current rollout allows.
async fn change(process: &Process, publisher: Publisher) -> Option<()> {
    let mut context = process.begin_call();
    let since = context.since;
    let rollout = context.call(publisher.rollout()).await.ok()?;
    let stable = rollout.as_ref().and_then(Rollout::stable);
    let staged = rollout.as_ref().and_then(Rollout::staged).map(|(version, _percent)| version);

    // A withdrawal and a rollback copy an older version. That one may have lost a node at any time
    // since its creation, so the causes of their errors can be as old.
    match (staged, process.random_below(4)) {
        (Some(staged), 0) => context.call(publisher.roll_out(staged, 70)).await.ok(),
        (Some(staged), 1) => {
            context.since = version_created_at(process, stable, since);
            let copy = context.call(publisher.withdraw(staged)).await.ok()??;
            check_copy(process, copy, stable?, since)
        }
        (Some(staged), _) => context.call(publisher.promote(staged)).await.ok(),
        (None, 0) if stable.is_some() => {
            let target = process.pick(rollout?.versions());
            context.since = version_created_at(process, Some(target), since);
            let copy = context.call(publisher.roll_back(stable?, target)).await.ok()?;
            check_copy(process, copy, target, since)
        }
        (None, choice) => publish(process, &publisher, &context, stable, choice == 1).await,
    }
}

/// Publishes or stages new settings as the successor of the version `stable`.
///
/// Promise (recipe): of two publishers that name the same version, only one succeeds.
async fn publish(
    process: &Process,
    publisher: &Publisher,
    context: &CallContext<'_>,
    stable: Option<u64>,
    is_staged: bool,
) -> Option<()> {
    let observed = &process.run.observed.settings;
    let content = locked(observed).publications.len();
    locked(observed).publications.push(Effect::Unknown);

    let settings = Pair(content, content);
    let result = if is_staged {
        context.call(publisher.stage(stable, &settings, 40)).await
    } else {
        context.call(publisher.publish(stable, &settings)).await
    };
    locked(observed).publications[content] = Effect::of(&result);
    let version = result.ok()?;

    check_content(process, version, content, context.since);
    check_old_versions_deleted(process, version, context);

    let other_since = locked(observed).replaced.insert(stable?, context.since);
    if let Some(other_since) = other_since {
        let is_exempt = was_reset(process, other_since.min(context.since));
        assert!(is_exempt, "two publishers have replaced one version");
    }
    Some(())
}

/// Returns the transaction that has created a version, up to `since`; zero if there is none.
fn version_created_at(process: &Process, version: Option<u64>, since: Zxid) -> Zxid {
    let history = process.run.truth.history();
    let nodes = history.incarnations(&server_path(&format!("{SETTINGS}/versions/")));
    let own =
        nodes.iter().rfind(|node| node.name().parse().ok() == version && node.created() <= since);
    own.map_or(Zxid::ZERO, Incarnation::created)
}

/// Promise (recipe): the version that a withdrawal or a rollback adds has the original's content.
fn check_copy(process: &Process, copy: u64, original: u64, since: Zxid) -> Option<()> {
    let (content, known_since) = *locked(&process.run.observed.settings).versions.get(&original)?;
    check_content(process, copy, content, since.min(known_since));
    Some(())
}

/// Promise (recipe): a publication without a connection loss deletes the versions that are too old.
fn check_old_versions_deleted(process: &Process, version: u64, context: &CallContext<'_>) {
    let Some(committed) = process.committed() else { return };
    if context.was_disconnected() {
        return;
    }
    let Some(parent) = committed.node(&server_path(&format!("{SETTINGS}/versions"))) else {
        return;
    };

    // Higher versions belong to later publications.
    let kept =
        parent.children.iter().filter(|name| name.parse::<u64>().unwrap() <= version).count();
    let witnesses = server_path(&format!("{SETTINGS}/*-witness"));
    assert!(
        kept <= KEPT_VERSIONS
            || has_lost_versions(process, context.since)
            || process.run.is_exempt(Exemption::Witness, &witnesses, context.since..),
        "old versions are not deleted"
    );
}

/// Subscribes as a random member. Some processes read the stream, others only the `Latest` handle.
///
/// Promise (watches and caches): the versions of a member increase, also if it does not read its
/// stream, and it has the settings that are assigned to it in the end.
async fn follow(process: &Process) -> Option<()> {
    let mut scope = HandleScope::new(process, "a member does not get its settings");
    let path = process.path(SETTINGS);
    let member = format!("member-{}", process.random_below(8));
    let context = process.begin_call();
    let since = context.since;
    let mut subscription = if scope.is_supervised {
        Subscription::<Pair<true>>::supervised(&process.supervisor, path, &member)
    } else {
        Configuration::new(&scope.client, path).subscribe(&member)
    };
    let latest = subscription.handle();

    let reads_stream = process.profile.observes;
    let mut has_converged = false;
    let mut last_yielded = None;
    // The lowest version that `latest` may return.
    let mut version_min = None;

    while !scope.has_lost_session() && scope.continues(|_| has_converged).await {
        if !reads_stream {
            process.work().await;
            sleep(POLL).await; // virtual: the clock is paused
        } else if let Ok(item) = timeout(POLL, subscription.recv()).await {
            match item {
                Some(Ok(settings)) => {
                    let version = Some(check_settings(process, &settings, since));
                    let is_newer = last_yielded < version;
                    assert!(
                        is_newer || was_reset(process, since),
                        "a subscription repeats a version"
                    );
                    last_yielded = version;
                }
                Some(Err(error)) => check_subscription_error(process, &context, &error),
                None => {
                    scope.check_may_end();
                    return None;
                }
            }
        }

        // Mostly leave `latest` alone. Without faults, settings that stay for a moment must arrive
        // even so.
        if !reads_stream && !process.is_ending() && !process.once_in(4) {
            if process.run.truth.is_fault_free() {
                let arrived = version_that_stays(process, &member).await.ok()?;
                version_min = version_min.max(arrived);
            }
            continue;
        }

        let version = latest.get().map(|settings| check_settings(process, &settings, since));
        assert!(
            version_min <= version || was_reset(process, since),
            "the latest settings are not the newest valid ones"
        );
        version_min = version;

        if process.is_ending() {
            let has_yielded = !reads_stream || last_yielded == version;
            has_converged = has_yielded && has_assigned_settings(process, &member, &latest).await;
        }
    }
    Some(())
}

/// Promise (outcome): an error in a subscription has a cause, unless it reports refused settings.
fn check_subscription_error(process: &Process, context: &CallContext<'_>, error: &RecipeError) {
    if error.kind() == RecipeErrorKind::InvalidValue {
        return;
    }
    if !error.is_session_over() && has_lost_versions(process, context.since) {
        return;
    }
    context.check_error(error);
}

/// Returns the version that is assigned to a member, if it is valid and stays assigned for a moment
/// without any fault.
async fn version_that_stays(process: &Process, member: &str) -> Result<Option<u64>, RecipeError> {
    let before = cached_publisher(process).get(member).await?;
    sleep(POLL).await; // virtual: the clock is paused
    let after = cached_publisher(process).get(member).await?;

    let (Some(before), Some(after)) = (before, after) else { return Ok(None) };
    let has_stayed = is_valid(before.settings.0)
        && before.version == after.version
        && process.run.truth.is_fault_free();
    Ok(has_stayed.then_some(before.version))
}

/// Returns whether a handle has the settings that the servers assign to its member, or says that it
/// is not current because these are invalid.
async fn has_assigned_settings(
    process: &Process,
    member: &str,
    latest: &Latest<Pair<true>>,
) -> bool {
    let assigned = match cached_publisher(process).get(member).await {
        Ok(Some(assigned)) => assigned,
        Ok(None) => return true,
        Err(error) => {
            return !error.is_session_over()
                && has_lost_versions(process, process.last_seen_zxid());
        }
    };

    let content = assigned.settings.0;
    let expected = is_valid(content).then_some((assigned.version, content));
    let current = latest.get().filter(|_| latest.is_current());
    current.map(|published| (published.version, published.settings.0)) == expected
}

/// Checks settings that a member has got, and returns their version.
///
/// Promise (recipe): settings are read atomically.
fn check_settings(
    process: &Process,
    published: &PublishedSettings<Pair<true>>,
    since: Zxid,
) -> u64 {
    let Pair(first, second) = published.settings;
    assert!(first == second || process.history().is_none(), "settings mix two versions");
    check_content(process, published.version, first, since);
    published.version
}

/// Records the content of a version.
///
/// Promise (recipe): a version has the same content for all clients.
fn check_content(process: &Process, version: u64, content: usize, since: Zxid) {
    process.count_use();
    let versions = &mut locked(&process.run.observed.settings).versions;
    let (known_content, known_since) = *versions.entry(version).or_insert((content, since));
    assert!(
        known_content == content || was_reset(process, since.min(known_since)),
        "a version has two contents"
    );
}

/// Returns whether version numbers have begun again after a transaction.
fn was_reset(process: &Process, since: Zxid) -> bool {
    process.run.is_exempt(Exemption::State, &server_path(SETTINGS), since..)
}

/// Returns whether the operator has deleted a node of a version, since the creation of the
/// configuration that existed at `seen`.
fn has_lost_versions(process: &Process, seen: Zxid) -> bool {
    let history = process.run.truth.history();
    let created = history.at(&server_path(SETTINGS), seen).map_or(seen, |node| node.stat.czxid);
    let versions = server_path(&format!("{SETTINGS}/versions/*"));
    process.run.is_exempt(Exemption::Error, &versions, created..)
}

/// Promise (outcome): new settings are written if their call has succeeded, and not if it was
/// refused.
pub(super) fn audit(run: &Run, history: &History) {
    let mut nodes = history.incarnations(&server_path(SETTINGS));
    nodes.retain(|stored| stored.name() == "first");
    let written: BTreeSet<_> = nodes.iter().map(|stored| text(stored.node)).collect();

    for (content, effect) in locked(&run.observed.settings).publications.iter().enumerate() {
        // Rollbacks copy settings, so they can be written more than once.
        let is_written = written.contains(&content.to_string());
        effect.check(usize::from(is_written), "a publication");
    }
}
