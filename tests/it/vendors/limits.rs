//! Tests of the output limit under a tight budget. At the mock's prices, the default of 16 000 tokens needs $1.60 and
//! the minimum needs $0.20.

use anthill_kit::vendor::{Api, Reply, Vendor};

use super::{Job, PAUSED};

const FULL: u64 = 16_000;

/// A map over this many items under a dollar limit, whose model reasons for this many tokens.
fn job(api: Api, items: usize, usd: &str, reasoning_tokens: u64) -> Job {
    let vendor = Vendor::start(move |_| Reply {
        reasoning_tokens,
        ..Reply::text("calm")
    });
    Job::map(vendor, api.model(), items, &format!("[budget]\nusd = {usd}"))
}

fn limits(job: &Job) -> Vec<u64> {
    job.vendor
        .tries()
        .iter()
        .map(|paid| paid.prompt.limit())
        .collect()
}

#[test]
fn call_waits_for_reservations_before_lowering_its_limit() {
    let job = job(Api::Responses, 4, "2.5", 100);
    job.run().ok();
    job.check_bill();
    assert_eq!(limits(&job), [FULL; 4]);
}

#[test]
fn the_limit_is_lowered_to_what_the_budget_covers() {
    for (api, usd, expected) in [
        (Api::Chat, "1.0", 9_700..10_000),
        (Api::Responses, "0.215", 2_000..2_150),
    ] {
        let job = job(api, 1, usd, 100);
        job.run().ok();
        job.check_bill();
        let limits = limits(&job);
        assert!(
            matches!(limits[..], [limit] if expected.contains(&limit)),
            "${usd}: {limits:?}"
        );
    }
}

#[test]
fn budget_below_the_minimum_pauses_before_any_request() {
    let job = job(Api::Messages, 1, "0.2", 100);
    assert_eq!(job.run().exit(), PAUSED);
    assert_eq!(job.vendor.try_count(), 0);
    job.resume("usd=2").ok();
    job.check_bill();
    assert_eq!(limits(&job), [FULL]);
}

#[test]
fn truncated_reply_is_charged_and_retried_after_top_up() {
    for api in Api::ALL {
        let job = job(api, 1, "1.0", 12_000);
        let paused = job.run();
        assert_eq!(paused.exit(), PAUSED, "{api:?}: {paused:?}");
        let bill = job.vendor.bill();
        assert!((970_000..=1_000_000).contains(&bill), "{api:?}: {bill}");
        assert_eq!(job.shown()["spent"]["usd_micro"], bill, "{api:?}");
        job.resume("usd=3").ok();
        job.check_bill();
        assert!(
            matches!(limits(&job)[..], [..10_000, FULL]),
            "{api:?}: {:?}",
            limits(&job)
        );
    }
}

/// Asks twice, with shell built-ins only.
const PROGRAM: &str = r#"
read -r task
for question in first second; do
    echo "{\"ask\":{\"prompt\":\"$question\"}}"
    read -r reply
    case $reply in *calm*) ;; *) exit 1 ;; esac
done
echo '{"finish":"both were calm"}'
"#;

/// The first call is lowered. It either leaves too little for the second one or is truncated, so the program is replayed.
#[test]
fn a_program_replays_a_lowered_call_without_diverging() {
    for (reasoning_tokens, questions) in [
        (9_000, &["first", "second"][..]),
        (12_000, &["first", "first", "second"]),
    ] {
        let job = job(Api::Messages, 1, "1.0", reasoning_tokens);
        job.role(
            "anthill: {input: item, output: text, run: {program: [/bin/sh, programs/run]}}",
            "",
        );
        job.place.write("bundle/programs/run", PROGRAM);
        let paused = job.run();
        assert_eq!(paused.exit(), PAUSED, "{paused:?}");
        job.resume("usd=5").ok();
        job.check_bill();
        let tries = job.vendor.tries();
        let asked: Vec<&str> = tries
            .iter()
            .filter_map(|paid| Some(paid.prompt.items.last()?.content()))
            .collect();
        assert_eq!(asked, questions);
        let limits = limits(&job);
        assert!(
            limits[0] < FULL && limits[1..].iter().all(|limit| *limit == FULL),
            "{limits:?}"
        );
    }
}
