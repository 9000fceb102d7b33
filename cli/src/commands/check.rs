//! `check`.

use std::time::Duration;

use serde_json::json;

use crate::ensembles::Settings;
use crate::failure::{Failure, exit_code, for_users};
use crate::health::{Figures, Health, check};
use crate::output::Output;
use crate::values::duration;

/// The arguments of `znode check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Connects to each server of the connect string separately. Writes a node through each server, while
clients of all servers watch this node, and measures how fast each server reads and writes. The
exit code is 1 if a server fails the check. The nodes are called /znode-check-…, and are deleted at
the end, or when their sessions expire.

Examples:
  znode --connect zk1,zk2,zk3 check
  znode check --requests 10 --json")]
pub(crate) struct Check {
    /// The number of reads, and also of writes, that are sent to each server at once
    #[arg(long, value_name = "N", default_value_t = 1000)]
    requests: u32,
    /// The time limit for each step of the check
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    patience: Duration,
}

impl Check {
    pub(crate) async fn run(&self, settings: &Settings, out: &mut Output) -> Result<(), Failure> {
        let (ensemble, options) = (settings.ensemble(), settings.options());
        let mut all = check(ensemble, &options, self.patience, self.requests).await;
        let mut faults = 0;
        for health in &mut all {
            if let Err(fault) = &mut health.outcome {
                *fault = for_users(fault).into_owned();
                faults += 1;
            }
            out.line(&health.to_string(), &to_json(health));
        }
        if !out.is_json() {
            out.text(&format!("{} servers, {faults} faults", all.len()));
        }
        if faults == 0 { Ok(()) } else { Err(Failure::new(exit_code::NO, "")) }
    }
}

fn to_json(health: &Health) -> serde_json::Value {
    let ms = |duration: Duration| duration.as_secs_f64() * 1e3;
    match &health.outcome {
        Ok(Figures { created, published, notified, reads_per_second, writes_per_second }) => {
            json!({
                "server": health.server,
                "ok": true,
                "created_ms": ms(*created),
                "published_ms": ms(*published),
                "notified_ms": ms(*notified),
                "reads_per_second": reads_per_second,
                "writes_per_second": writes_per_second,
            })
        }
        Err(fault) => json!({ "server": health.server, "ok": false, "fault": fault }),
    }
}
