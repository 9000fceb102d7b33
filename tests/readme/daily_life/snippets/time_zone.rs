use std::time::SystemTime;

fn next_in_berlin(cron: &croner::Cron, time: SystemTime) -> SystemTime {
    let local = chrono::DateTime::<chrono::Utc>::from(time).with_timezone(&chrono_tz::Europe::Berlin);
    cron.find_next_occurrence(&local, false).map_or(time, SystemTime::from)
}
