//! A service of a few replicas is back soon after an ordinary outage, by each route to its servers.
//!
//! What saves a large fleet must not cost a small one. So these tests bound the time until each
//! replica works again, and not only whether it does.

mod routes;
mod service;

use znode_tests::support::size;

use self::routes::{Closes, Route};
use self::service::{Outage, Scenario};

const OUTAGES: [Outage; 7] = [
    Outage::AllDown(20),
    Outage::AllDown(60),
    Outage::AllDown(300),
    Outage::OneNeverReturns,
    Outage::FrozenLeader,
    Outage::OneStaysFrozen,
    Outage::SlowStart,
];

const ROUTES: [Route; 5] = [
    Route::NamedServers,
    Route::OneName,
    Route::Proxy(Closes::AtOnce),
    Route::Proxy(Closes::AfterRetries),
    Route::Proxy(Closes::Never),
];

/// Without a scale, only one in this number of scenarios runs. It shares no factor with the numbers
/// of routes and options, so the sample has each of them.
const SAMPLE_STEP: usize = 3;

/// What a scenario may cost. The times are seconds from the end of the outage.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    /// The mean time until a replica writes again, and also until it has its lock again.
    mean: u64,
    /// The time until the last replica has both.
    last: u64,
}

#[test]
fn plain_replicas_are_back_soon_after_an_outage() {
    check_scenarios(false);
}

#[test]
fn tls_replicas_are_back_after_an_outage_and_their_backoff() {
    check_scenarios(true);
}

/// With TLS, the backoff makes one attempt as long as the connect timeout of a session.
#[test]
fn supervisor_reaches_the_other_addresses_of_a_name_whose_first_server_stays_frozen() {
    let outage = Outage::OneStaysFrozen;
    for is_tls in [false, true] {
        check(Scenario { outage, route: Route::OneName, is_tls, has_preset: true }).unwrap();
    }
}

fn check_scenarios(is_tls: bool) {
    let mut scenarios = Vec::new();
    for outage in OUTAGES {
        for route in ROUTES {
            for has_preset in [false, true] {
                scenarios.push(Scenario { outage, route, is_tls, has_preset });
            }
        }
    }

    let sample = scenarios.into_iter().step_by(size(SAMPLE_STEP, 1));
    let misses: Vec<_> = sample.filter_map(|scenario| check(scenario).err()).collect();
    assert!(misses.is_empty(), "{}", misses.join("\n"));
}

/// Runs a scenario, and describes its result if that is beyond its bounds.
fn check(scenario: Scenario) -> Result<(), String> {
    let recoveries: Vec<_> = (1..=size(1, 10)).flat_map(|seed| scenario.run(seed)).collect();
    let count = recoveries.len() as u64;

    let bounds = bounds(scenario);
    let writes = recoveries.iter().map(|recovery| recovery.writes_after.as_secs());
    let locks = recoveries.iter().map(|recovery| recovery.has_lock_after.as_secs());
    let last = writes.clone().chain(locks.clone()).max().unwrap();
    let mean = writes.sum::<u64>().max(locks.sum()) / count;

    let lost_sessions: u64 = recoveries.iter().map(|recovery| recovery.lost_sessions).sum();
    let lost_sessions_max = lost_sessions_max(scenario, count);

    if mean <= bounds.mean && last <= bounds.last && lost_sessions <= lost_sessions_max {
        return Ok(());
    }
    Err(format!(
        "{scenario:?}: mean {mean} s, last {last} s, {lost_sessions} lost sessions; allowed are \
         {bounds:?} and {lost_sessions_max}"
    ))
}

fn bounds(scenario: Scenario) -> Bounds {
    let Scenario { outage, route, is_tls, .. } = scenario;
    let has_proxy = matches!(route, Route::Proxy(_));
    let meets_silence =
        matches!(outage, Outage::FrozenLeader | Outage::OneStaysFrozen | Outage::SlowStart)
            || matches!(route, Route::Proxy(Closes::AfterRetries | Closes::Never));

    match outage {
        // Each attempt that the proxy gives to the lost server costs another backoff.
        _ if is_tls && meets_silence && has_proxy => Bounds { mean: 90, last: 300 },
        _ if is_tls && meets_silence => Bounds { mean: 60, last: 110 },
        // A client leaves a silent server after two thirds of its session timeout.
        Outage::FrozenLeader if has_proxy => Bounds { mean: 25, last: 45 },
        Outage::FrozenLeader => Bounds { mean: 22, last: 25 },
        // The connection that closes the previous session can meet the lost server, too. The lock
        // is then free only when that session has expired.
        Outage::OneNeverReturns | Outage::OneStaysFrozen if has_proxy => {
            Bounds { mean: 15, last: 45 }
        }
        // An attempt that has begun during the outage may have to time out first.
        _ if meets_silence => Bounds { mean: 6, last: 8 },
        _ => Bounds { mean: 2, last: 3 },
    }
}

/// Returns how many sessions `replicas` may lose together.
fn lost_sessions_max(scenario: Scenario, replicas: u64) -> u64 {
    match scenario.outage {
        Outage::AllDown(20) if scenario.has_preset => 0,
        Outage::FrozenLeader if scenario.has_preset => match scenario.route {
            // The proxy may choose the frozen server for each attempt. With TLS, there are fewer.
            Route::Proxy(_) if scenario.is_tls => replicas / 4,
            Route::Proxy(_) => replicas / 20,
            Route::NamedServers | Route::OneName => 0,
        },
        // The outage is longer than the session timeout, but it costs only one session.
        _ => replicas,
    }
}
