//! The members of a cluster, their progress, and commands to them:
//! `cargo run --example cluster_members`.
//!
//! Members report their progress in their own nodes, and each takes commands from its own queue.
//! One member loses its connection while it still has work to do: its node is deleted, and another
//! member does its work. Runs on an embedded server, or on the ensemble at
//! `ZNODE_CONNECT=host:port[,…][/chroot]`.

use std::collections::BTreeMap;

use tokio::task::JoinSet;
use znode::Client;
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{Group, GroupChanges, Queue, RecipeError};

const MEMBERS: [&str; 3] = ["host-1", "host-2", "host-3"];
const STEPS: usize = 3;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    timeline.say("main", format!("{} members, {}", MEMBERS.len(), ensemble.describe()));
    let home = ensemble.home("cluster-members").await?;
    let client = ensemble.connect_at(&home, &Cable::default()).await?;
    let mut controller = Controller {
        changes: Group::new(&client, "/members").changes(),
        seen: BTreeMap::new(),
        client,
        timeline,
    };

    let mut members = JoinSet::new();
    let mut cables = Vec::new();
    for who in MEMBERS {
        let cable = Cable::default();
        let client = ensemble.connect_at(&home, &cable).await?;
        cables.push(cable);
        members.spawn(take_part(client, who, timeline));
    }
    controller.wait_until(|seen| seen.len() == MEMBERS.len()).await?;
    timeline.say("controller", "all members have joined");

    for who in MEMBERS {
        controller.command(who, &format!("work {STEPS}")).await?;
    }
    let all_done = format!("has done work {STEPS}");
    controller.wait_until(|seen| seen.values().all(|report| *report == all_done)).await?;
    timeline.say("controller", "all members have done their work");

    cables[1].pull_out();
    timeline.say("main", "host-2 has its cable pulled out");
    controller.command("host-2", "work 5").await?;
    controller.wait_until(|seen| !seen.contains_key("host-2")).await?;
    let abandoned = Queue::new(&controller.client, "/commands/host-2");
    while let Some(command) = abandoned.try_take().await? {
        let text = String::from_utf8(command.data().to_vec())?;
        timeline.say("controller", format!("host-2 has left, and host-3 gets its command: {text}"));
        // One transaction, so that a failure cannot leave the command in both queues.
        command.ack_and_put(&Queue::new(&controller.client, "/commands/host-3"), text).await?;
    }
    let has_taken_over =
        |seen: &BTreeMap<_, _>| seen.get("host-3").is_some_and(|it| it == "has done work 5");
    controller.wait_until(has_taken_over).await?;

    for who in ["host-1", "host-3"] {
        controller.command(who, "leave").await?;
    }
    controller.wait_until(BTreeMap::is_empty).await?;
    let mut done = 0;
    while let Some(took_part) = members.join_next().await {
        done += took_part??;
    }
    // One command per member, the one that host-3 has taken over, and two commands to leave.
    if done != MEMBERS.len() + 1 + 2 {
        return Err(format!("{done} commands were carried out").into());
    }
    timeline.say(
        "main",
        format!("{done} commands were carried out once each, and all members have left"),
    );
    Ok(())
}

/// Stays in the group until it gets the command to leave, or until its session ends. Returns how
/// many commands it has carried out.
async fn take_part(client: Client, who: &str, timeline: Timeline) -> Result<usize, Error> {
    let mut done = 0;
    match carry_out_commands(&client, who, timeline, &mut done).await {
        // Any call can be the one that finds the session ended.
        Err(error) if error.downcast_ref().is_some_and(RecipeError::is_session_over) => {
            timeline.say(who, "has lost its session, and stops");
        }
        result => result?,
    }
    Ok(done)
}

async fn carry_out_commands(
    client: &Client,
    who: &str,
    timeline: Timeline,
    done: &mut usize,
) -> Result<(), Error> {
    let membership = Group::new(client, "/members").join(who, "idle").await?;
    let commands = Queue::new(client, format!("/commands/{who}"));

    loop {
        let command = commands.take().await?;
        let text = String::from_utf8(command.data().to_vec())?;
        *done += 1;

        // Any other command tells the member to leave.
        let Some(("work", steps)) = text.split_once(' ') else {
            command.ack().await?;
            timeline.say(who, "leaves");
            membership.leave().await?;
            return Ok(());
        };

        let steps: usize = steps.parse()?;
        for step in 1..=steps {
            membership.set(format!("{step} of {steps}")).await?;
        }

        command.ack().await?;
        timeline.say(who, format!("has done {text}"));
        // Other programs may rely on this report, so it follows the acknowledgement.
        membership.set(format!("has done {text}")).await?;
    }
}

/// Follows the reports of the members, and sends them commands.
struct Controller {
    client: Client,
    changes: GroupChanges,
    /// The last report of each member.
    seen: BTreeMap<String, String>,
    timeline: Timeline,
}

impl Controller {
    async fn command(&self, who: &str, what: &str) -> Result<(), RecipeError> {
        self.timeline.say("controller", format!("to {who}: {what}"));
        Queue::new(&self.client, format!("/commands/{who}")).put(what).await
    }

    /// Prints all reports until they fulfil a condition.
    async fn wait_until(
        &mut self,
        is_it: impl Fn(&BTreeMap<String, String>) -> bool,
    ) -> Result<(), Error> {
        while !is_it(&self.seen) {
            let members =
                self.changes.recv().await.transpose()?.ok_or("the stream of changes has ended")?;
            let text = |data: Vec<u8>| String::from_utf8_lossy(&data).into_owned();
            self.seen = members.into_iter().map(|(id, data)| (id, text(data))).collect();
            let reports: Vec<_> = self.seen.iter().map(|(id, it)| format!("{id} {it}")).collect();
            self.timeline.say("controller", format!("sees [{}]", reports.join(", ")));
        }
        Ok(())
    }
}
