//! How programs publish and follow settings. Checks that a version has one content, that no member
//! goes back, and that each member gets its settings in the end.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{sleep, timeout};
use znode::Zxid;
use znode_recipes::{
    Configuration, Latest, PublishedSettings, RecipeErrorKind, Settings, Subscription,
};

use super::calls::{Effect, Stay};
use super::errors::Begun;
use super::exemptions::Excuse;
use super::handles::make;
use super::history::{History, Life};
use super::process::Program;
use super::views::text;
use super::{POLL, Run, locked, rooted};

const SETTINGS: &str = "/settings";
/// The number of versions that are kept.
const HISTORY: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The effect of each call with new settings. Its index is their content.
    drafts: Vec<Effect>,
    /// The content of each version, as its publisher or its first reader knows it, and the newest
    /// transaction that this program had seen before.
    versions: BTreeMap<u64, (usize, Zxid)>,
    /// The versions that a successful `publish` or `stage` has named as the one in force.
    replaced: BTreeMap<u64, Zxid>,
}

/// Settings with the same number in two nodes. Members, which are strict, refuse some numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pair<const IS_STRICT: bool>(usize, usize);

type Publisher = Configuration<Pair<false>>;

impl Notes {
    pub(super) fn after_restore(&self) -> Self {
        Self { drafts: vec![Effect::Unknown; self.drafts.len()], ..Self::default() }
    }
}

impl<const IS_STRICT: bool> Settings for Pair<IS_STRICT> {
    type Invalid = &'static str;

    fn to_tree(&self) -> BTreeMap<String, Vec<u8>> {
        let nodes = [("first", self.0), ("more/second", self.1)];
        nodes.map(|(path, number)| (path.to_owned(), number.to_string().into_bytes())).into()
    }

    fn from_tree(tree: &BTreeMap<String, Vec<u8>>) -> Result<Self, Self::Invalid> {
        let number = |path| String::from_utf8_lossy(tree.get(path)?).parse().ok();
        let (first, second) = number("first").zip(number("more/second")).ok_or("incomplete")?;
        if IS_STRICT && !is_valid(first) { Err("refused") } else { Ok(Self(first, second)) }
    }
}

fn is_valid(content: usize) -> bool {
    content % 4 != 3
}

pub(super) async fn configuration(program: &Program) -> Option<()> {
    program.beside(follow(program), || change(program, publisher(program))).await
}

fn publisher(program: &Program) -> Publisher {
    program.kept(SETTINGS, || make!(program, Publisher(SETTINGS)).with_history(HISTORY))
}

/// Makes a change that the present rollout allows.
async fn change(program: &Program, publisher: Publisher) -> Option<()> {
    let notes = &program.run.notes.settings;
    let mut begun = program.begin();
    let since = begun.seen;
    let rollout = begun.call(publisher.rollout()).await.ok()?;
    let stable = rollout.as_ref().and_then(znode_recipes::Rollout::stable);
    let staged = rollout.as_ref().and_then(znode_recipes::Rollout::staged).map(|it| it.0);
    // A version that is copied may have lost a node at any time of its life.
    let mut copy = |version: Option<u64>| {
        let node = rooted(&format!("{SETTINGS}/versions/"));
        let history = program.run.facts.history();
        let lives = history.lives(&node);
        let is_own =
            |life: &&Life<'_>| life.name().parse().ok() == version && life.created() <= since;
        begun.seen = lives.iter().rfind(is_own).map_or(Zxid::ZERO, Life::created);
    };
    let (version, copied) = match (staged, program.below(4)) {
        (Some(staged), 0) => return begun.call(publisher.roll_out(staged, 70)).await.ok(),
        (Some(staged), 1) => {
            copy(stable);
            (begun.call(publisher.withdraw(staged)).await.ok()??, stable?)
        }
        (Some(staged), _) => return begun.call(publisher.promote(staged)).await.ok(),
        (None, 0) if stable.is_some() => {
            let to = program.pick(rollout?.versions());
            copy(Some(to));
            (begun.call(publisher.roll_back(stable?, to)).await.ok()?, to)
        }
        (None, way) => {
            let content = locked(notes).drafts.len();
            locked(notes).drafts.push(Effect::Unknown);
            let pair = Pair(content, content);
            let published = match way {
                1 => begun.call(publisher.stage(stable, &pair, 40)).await,
                _ => begun.call(publisher.publish(stable, &pair)).await,
            };
            locked(notes).drafts[content] = Effect::of(&published);
            note(program, published.ok()?, content, since);
            check_history(program, published.ok()?, &begun);
            let other = locked(notes).replaced.insert(stable?, since);
            let is_first = other.is_none_or(|other| is_reset(program, other.min(since)));
            assert!(is_first, "two publishers have replaced one version");
            return Some(());
        }
    };
    let (content, known_since) = *locked(notes).versions.get(&copied)?;
    note(program, version, content, since.min(known_since));
    Some(())
}

/// Checks that the publication of a version has deleted the old ones.
fn check_history(program: &Program, version: u64, begun: &Begun<'_>) {
    let Some(committed) = program.committed().filter(|_| !begun.was_disconnected()) else { return };
    let Some(parent) = committed.node(&rooted(&format!("{SETTINGS}/versions"))) else { return };
    let kept = parent.children.iter().filter(|name| name.parse::<u64>().unwrap() <= version);
    assert!(
        kept.count() <= HISTORY
            || has_lost_versions(program, begun.seen)
            || program.run.excuses(
                Excuse::Witness,
                &rooted(&format!("{SETTINGS}/*-witness")),
                begun.seen..
            ),
        "old versions are not deleted"
    );
}

async fn follow(program: &Program) -> Option<()> {
    let mut stay = Stay::new(program, "a member does not get its settings");
    let (path, member) = (program.path(SETTINGS), format!("member-{}", program.below(8)));
    let begun = program.begin();
    let since = begun.seen;
    let mut subscription = match stay.is_supervised {
        true => Subscription::<Pair<true>>::supervised(&program.supervisor, path, &member),
        false => Configuration::new(&stay.client, path).subscribe(&member),
    };
    let (latest, mut is_settled) = (subscription.handle(), false);
    let (mut received, mut newest) = (None, None);
    while !stay.has_ended() && stay.goes_on(|_| is_settled).await {
        if !program.habits.asks {
            program.work_a_step().await;
            sleep(POLL).await; // virtual: the clock is paused
        } else if let Ok(item) = timeout(POLL, subscription.recv()).await {
            match item {
                None => return stay.check_end(),
                Some(Err(error)) if error.kind() == RecipeErrorKind::InvalidValue => {}
                Some(Err(error))
                    if !error.is_session_over() && has_lost_versions(program, since) => {}
                Some(Err(error)) => _ = begun.explain(&error),
                Some(Ok(settings)) => {
                    let is_newer = received.replace(check(program, &settings, since)) < received;
                    assert!(
                        is_newer || is_reset(program, since),
                        "a subscription repeats a version"
                    );
                }
            }
        }
        if !program.habits.asks && !program.is_ending() && program.below(4) > 0 {
            // Without faults, settings that stay for a moment have arrived, asked for or not.
            if program.run.facts.is_calm() {
                let due = publisher(program).get(&member).await.ok()?;
                sleep(POLL).await; // virtual: the clock is paused
                let has_stayed = publisher(program).get(&member).await.ok()?.map(|it| it.version);
                let due = due.filter(|it| is_valid(it.settings.0)).map(|it| it.version);
                if due == has_stayed && program.run.facts.is_calm() {
                    newest = newest.max(due);
                }
            }
            continue;
        }
        let version = latest.get().map(|settings| check(program, &settings, since));
        let is_newer = std::mem::replace(&mut newest, version) <= version;
        assert!(
            is_newer || is_reset(program, since),
            "the latest settings are not the newest valid ones"
        );
        if program.is_ending() {
            let has_yielded = !program.habits.asks || received == version;
            is_settled = has_yielded && has_due_settings(program, &member, &latest).await;
        }
    }
    Some(())
}

/// Returns whether a handle has the settings that the servers assign to its member, or says that it
/// is not current because these are invalid.
async fn has_due_settings(program: &Program, member: &str, latest: &Latest<Pair<true>>) -> bool {
    let due = match publisher(program).get(member).await {
        Ok(due) => due,
        Err(error) => {
            return !error.is_session_over() && has_lost_versions(program, program.seen());
        }
    };
    let Some(due) = due else { return true };
    let own = latest.get().filter(|_| latest.is_current()).map(|it| (it.version, it.settings.0));
    own == is_valid(due.settings.0).then_some((due.version, due.settings.0))
}

/// Checks settings that a member has got, and returns their version.
fn check(program: &Program, published: &PublishedSettings<Pair<true>>, since: Zxid) -> u64 {
    let Pair(first, second) = published.settings;
    assert!(first == second || program.history().is_none(), "settings mix two versions");
    note(program, published.version, first, since);
    published.version
}

fn note(program: &Program, version: u64, content: usize, since: Zxid) {
    program.count_use();
    let versions = &mut locked(&program.run.notes.settings).versions;
    let (known, known_since) = *versions.entry(version).or_insert((content, since));
    assert!(
        known == content || is_reset(program, since.min(known_since)),
        "a version has two contents"
    );
}

/// Returns whether version numbers have begun again after a transaction.
fn is_reset(program: &Program, since: Zxid) -> bool {
    program.run.excuses(Excuse::State, &rooted(SETTINGS), since..)
}

/// Returns whether the operator has deleted a node of a version, since the configuration was created
/// that existed at `seen`.
fn has_lost_versions(program: &Program, seen: Zxid) -> bool {
    let history = program.run.facts.history();
    let created = history.at(&rooted(SETTINGS), seen).map_or(seen, |node| node.stat.czxid);
    program.run.excuses(Excuse::Error, &rooted(&format!("{SETTINGS}/versions/*")), created..)
}

pub(super) fn audit(run: &Run, history: &History) {
    let mut firsts = history.lives(&rooted(SETTINGS));
    firsts.retain(|life| life.name() == "first");
    let written: BTreeSet<_> = firsts.iter().map(|life| text(life.node)).collect();
    for (content, effect) in locked(&run.notes.settings).drafts.iter().enumerate() {
        // Rollbacks copy settings, so they can be written more than once.
        effect.check(usize::from(written.contains(&content.to_string())), "a publication");
    }
}
