use std::ops::Range;
use std::time::{Duration, SystemTime};

use znode_recipes::Term;

/// Runs only the newest period.
async fn refresh(period: Range<SystemTime>, term: Term, schedule: impl Fn(SystemTime) -> SystemTime) -> std::io::Result<()> {
    let next = schedule(period.end);
    // If a schedule has no further due time, it returns its argument. Then this period is the last.
    let has_next = period.end < next;
    if has_next && next <= term.began_at() {
        return Ok(()); // the next period is due, too
    }
    println!("refreshing {period:?}");
    Ok(())
}

/// Gives a period up after six hours.
async fn remind(period: Range<SystemTime>, term: Term) -> std::io::Result<()> {
    if period.end + Duration::from_secs(6 * 60 * 60) <= term.began_at() {
        eprintln!("giving up {period:?}");
        return Ok(());
    }
    println!("reminding of {period:?}");
    Ok(())
}
