//! Tests of a daemon overloaded by several tenants: excess requests get an explicit rejection, health checks stay fast,
//! and a tenant with a light load is barely affected.

use std::thread;
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::extent::{check_speed, endurance};
use anthill_kit::wait::{WAIT_MAX, wait_for};

use super::fairness::{job, served};
use super::rig::{Reply, Served};
use super::usage::usage;

/// Tenants that ask for much.
const LOUD: [&str; 3] = ["dingo", "quokka", "wombat"];

/// Callers of each of them, who ask again as soon as they are answered.
const CALLERS: usize = 2;

/// Small jobs by which it is known how long one takes while no other tenant asks for anything.
const ALONE: usize = 3;

/// How soon the daemon tells of its health.
const HEALTH_TIME: Duration = Duration::from_millis(50);

/// By how many MiB its memory may grow.
const GROWTH: f64 = 100.0;

/// Four agents work at once, so eight jobs a second are done. Those of one length would end together.
const SCRIPT: &str = r#"
[[rules]]
when = { prompt = "dingo" }
latency = "300ms"
text = "done"
[[rules]]
when = { prompt = "quokka" }
latency = "700ms"
text = "done"
[[rules]]
latency = "500ms"
text = "done"
"#;

/// Jobs that were taken in, and those that were refused.
#[derive(Clone, Copy, Default)]
struct Asked {
    begun: usize,
    refused: usize,
}

fn submitted(served: &Served, key: &str, name: &str) -> Reply {
    served.call(("POST", "/v1/jobs"), Some(key), Some(&job(name, 1)))
}

/// Submits jobs for this long, and on a slow machine until one is rejected.
fn flood(served: &Served, tenant: &str, key: &str, time: Duration) -> Asked {
    let clock = SystemClock::new();
    let mut asked = Asked::default();
    while clock.mono() < if asked.refused == 0 { WAIT_MAX } else { time } {
        let name = format!("{tenant}-{}", asked.begun);
        let reply = submitted(served, key, &name);
        if reply.status == 200 {
            asked.begun += 1;
            continue;
        }
        assert!([429, 503].contains(&reply.status), "{}", reply.text());
        let says_when = reply.headers.iter().any(|(name, _)| name == "retry-after");
        assert!(says_when, "{:?}", reply.headers);
        asked.refused += 1;
    }
    asked
}

/// Has a small job done, and answers how long that took from the first try to hand it in.
fn small_job(served: &Served, key: &str, number: usize) -> Duration {
    let clock = SystemClock::new();
    let job_id = wait_for("a place", || {
        let reply = submitted(served, key, &format!("quiet-{number}"));
        (reply.status == 200).then(|| reply.json()["job_id"].as_str().expect("an id").to_owned())
    });
    // The stream of its events ends with it.
    let events = served.call(("GET", &format!("/v1/jobs/{job_id}/events")), Some(key), None);
    let took = clock.mono();
    assert!(
        events.text().contains(r#""status":"succeeded""#),
        "{}",
        events.text()
    );
    took
}

/// The time within which this many of a hundred were done.
fn within(percent: usize, mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[(times.len() * percent).div_ceil(100) - 1]
}

#[test]
fn overload_rejects_heavy_tenants_and_barely_affects_others() {
    let served = served("agents_max = 4\njobs_max = 64\n", SCRIPT);
    let key = |tenant: &str| served.key(tenant, "developer", tenant);
    let quiet = key("quiet");
    let loud = LOUD.map(|tenant| (tenant, key(tenant)));
    let alone = (0..ALONE).map(|number| small_job(&served, &quiet, number));
    let alone = within(100, alone.collect());
    let before = usage(&served);

    let time = Duration::from_secs(endurance([5, 10, 60]));
    let (asked, health, busy) = thread::scope(|scope| {
        let served = &served;
        let callers = loud.iter().flat_map(|tenant| [tenant; CALLERS]);
        let callers: Vec<_> = callers
            .map(|(tenant, key)| scope.spawn(move || flood(served, tenant, key.as_str(), time)))
            .collect();
        let health = scope.spawn(move || {
            let clock = SystemClock::new();
            let mut times = Vec::new();
            while clock.mono() < time {
                let began = clock.mono();
                assert_eq!(served.ask_after_health("/healthz").status, 200);
                times.push(clock.mono().saturating_sub(began));
                thread::park_timeout(HEALTH_TIME);
            }
            times
        });
        let clock = SystemClock::new();
        let mut busy = Vec::new();
        while clock.mono() < time {
            busy.push(small_job(served, &quiet, ALONE + busy.len()));
        }
        let asked = callers
            .into_iter()
            .map(|caller| caller.join().expect("it was answered"));
        let asked = asked.fold(Asked::default(), |sum, asked| Asked {
            begun: sum.begun + asked.begun,
            refused: sum.refused + asked.refused,
        });
        (asked, health.join().expect("it was answered"), busy)
    });

    // What is taken in is all that the daemon can do: a long run asks for more than a hundred times that.
    let overload = endurance([0, 0, 100]);
    let health = within(99, health);
    let jobs = busy.len();
    let busy = within(99, busy);
    let Asked { begun, refused } = asked;
    eprintln!(
        "{begun} jobs were taken in and {refused} refused; health within {health:?}; a small job takes {alone:?} alone and \
         {busy:?} now ({jobs} of them)"
    );
    assert!(refused > overload * begun, "void: it was no overload");
    check_speed("a health check", health, HEALTH_TIME);
    check_speed("a small job", busy, alone * 2);
    if let Some((before, after)) = before.zip(usage(&served)) {
        assert!(
            after[0] - before[0] < GROWTH,
            "from {} to {} MiB",
            before[0],
            after[0]
        );
    }
}
