//! `check`.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use serde_json::json;
use znode::__private::check_secrets;

use crate::ensembles::Settings;
use crate::failure::{Failure, exit_code, for_users, report};
use crate::health::{Report, Verdict, examine};
use crate::output::Output;
use crate::values::duration;

/// The arguments of `znode check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Connects to each server of the connect string separately, and shows its role, its zxid, and the
latency of a reply. This needs no permission. The exit code is 1 if a server fails the check.

If it may, the check then writes a node through each server, while clients of all servers watch this
node, and measures how fast each server reads and writes. The nodes are called /znode-check-…, and
are deleted at the end, or when their sessions expire.

The check writes --requests transactions through each server, and four more for its session and its
node. By default, that is about 3,000 transactions for three servers, which every server logs. For a
probe that runs often, use --requests 1.

Examples:
  znode --connect zk1,zk2,zk3 check
  znode check --requests 10 --json")]
pub(crate) struct Check {
    /// The number of reads, and also of writes, that are sent to each server at once
    #[arg(long, value_name = "N", default_value_t = 1000)]
    requests: u32,
    /// The timeout for each step of the check
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    patience: Duration,
}

impl Check {
    pub(crate) async fn run(&self, settings: &Settings, out: &mut Output) -> Result<(), Failure> {
        let ensemble = settings.ensemble();
        let options = settings.options();
        // An unusable secret is reported before the check, which would blame a server for it.
        check_secrets(&options)?;

        // Cron sends a mail for each message, so scripts get none.
        if io::stderr().is_terminal() {
            let writes = self.requests;
            report(&format!(
                "sending {writes} test writes through each server, to nodes /znode-check-…; \
                 --requests sets their number"
            ));
        }

        let reports = examine(ensemble, &options, self.patience, self.requests).await;
        for report in &reports {
            out.line(&for_users(&to_text(report)), &to_json(report));
        }

        let faults =
            reports.iter().filter(|report| matches!(report.verdict, Verdict::Fault(_))).count();
        if !out.is_json() {
            out.text(&format!("{} servers, {faults} faults", reports.len()));
        }
        if faults == 0 { Ok(()) } else { Err(Failure::new(exit_code::NO, "")) }
    }
}

fn to_text(report: &Report) -> String {
    let (verdict, details) = match &report.verdict {
        Verdict::Works(figures) => ("ok", &figures.to_string()),
        Verdict::Answers(why) => ("ok", why),
        Verdict::WaitsForLeader(why) => ("WAITS", why),
        Verdict::Fault(why) => ("FAULT", why),
    };
    let facts = [
        report.role().map(str::to_owned),
        report.zxid().map(|zxid| format!("zxid {zxid}")),
        report.answered.map(|time| format!("answer {time:.1?}")),
    ];
    let facts = facts.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let separator = if facts.is_empty() { "" } else { "; " };
    format!("{:<22} {verdict:<6} {facts}{separator}{details}", report.server)
}

fn to_json(report: &Report) -> serde_json::Value {
    let ms = |duration: Duration| duration.as_secs_f64() * 1e3;
    let mut object = match &report.verdict {
        Verdict::Works(figures) => json!({
            "created_ms": ms(figures.created),
            "published_ms": ms(figures.published),
            "notified_ms": ms(figures.notified),
            "reads_per_second": figures.reads_per_second,
            "writes_per_second": figures.writes_per_second,
        }),
        Verdict::Answers(why) => json!({ "note": for_users(why) }),
        Verdict::WaitsForLeader(why) => json!({ "fault": why, "waits_for_leader": true }),
        Verdict::Fault(why) => json!({ "fault": for_users(why) }),
    };
    object["server"] = json!(report.server);
    object["ok"] = json!(report.is_ok());
    object["role"] = json!(report.role());
    object["zxid"] = json!(report.zxid().map(|zxid| zxid.to_string()));
    object["answered_ms"] = json!(report.answered.map(ms));
    object
}
