//! Tests that prompt caching lowers the bill, and that a job records the cost that the vendor bills.

use anthill_kit::vendor::{Api, Rates, Reply, Usage, Vendor};

use super::{Job, prose, reader};

/// The protocols in which the client controls caching.
const APIS: [Api; 2] = [Api::Messages, Api::Responses];

fn total(job: &Job, of: impl Fn(Usage) -> u64) -> u64 {
    job.vendor.tries().iter().map(|paid| of(paid.usage)).sum()
}

#[test]
fn cached_loop_costs_at_most_forty_percent() {
    for api in APIS {
        let [cached, uncached] = [true, false].map(|is_on| {
            let job = Job::agent(
                Vendor::start(|prompt| reader(prompt, 11, 1)),
                api.model(),
                "[budget]\nusd = 10.0",
            )
            .with_logs(11, 8192)
            .with_provider_keys(&format!("prompt_caching = {is_on}"));
            job.run().ok();
            job.check_accepted();
            assert_eq!(job.vendor.try_count(), 12, "{api:?}");
            job
        });
        let bill = cached.vendor.bill();
        let full_bill = uncached.vendor.bill();
        eprintln!(
            "{api:?}: a cached loop costs {:.1} % of an uncached one",
            100.0 * bill as f64 / full_bill as f64
        );
        assert!(bill * 100 <= full_bill * 40, "{api:?}: {bill} of {full_bill}");
        assert_eq!(total(&uncached, |usage| usage.read + usage.written), 0, "{api:?}");
        assert_eq!(
            uncached.check_bill()["billing"]["cache_saved_usd_micro"],
            0,
            "{api:?}"
        );
        let billing = &cached.check_bill()["billing"];
        assert_eq!(
            billing["tokens_cached"],
            total(&cached, |usage| usage.read),
            "{api:?}"
        );
        assert_eq!(
            billing["tokens_cache_written"],
            total(&cached, |usage| usage.written),
            "{api:?}"
        );
        assert_eq!(billing["cache_saved_usd_micro"], full_bill - bill, "{api:?}");
        let shown = cached.place.run(["job", "show", "job"]).ok();
        assert!(
            shown
                .lines()
                .any(|line| line.contains("cache") && line.contains("saved")),
            "{shown}"
        );
    }
}

#[test]
fn a_map_writes_its_system_prompt_to_the_cache_once() {
    for api in APIS {
        let job = Job::map(
            Vendor::start(|_| Reply::text("calm")),
            api.model(),
            4,
            "[work]\nworkers_max = 1",
        );
        job.role("anthill: {input: item, output: text}", &prose(0, 8192));
        job.run().ok();
        job.check_accepted();
        let tries = job.vendor.tries();
        let shared = tries[0].usage.written;
        assert!(shared >= 2048, "{api:?}: {shared}");
        let later: Vec<(u64, u64)> = tries[1..]
            .iter()
            .map(|paid| (paid.usage.read, paid.usage.written))
            .collect();
        assert_eq!(later, [(shared, 0); 3], "{api:?}");
        assert_eq!(
            job.check_bill()["billing"]["tokens_cached"],
            3 * shared,
            "{api:?}"
        );
    }
}

#[test]
fn long_prompts_are_charged_at_the_long_context_tier() {
    for api in Api::ALL {
        let vendor = Vendor::start(|prompt| reader(prompt, 3, 1)).with_long_context_above(3000);
        let job = Job::agent(vendor, api.model(), "").with_logs(3, 8192);
        job.run().ok();
        job.check_bill();
        let tries = job.vendor.tries();
        let is_long: Vec<bool> = tries
            .iter()
            .map(|paid| paid.usd_micro == Rates::LONG.price(paid.usage))
            .collect();
        assert_eq!(is_long, [false, false, true, true], "{api:?}");
        assert!(tries[3].usage.read > 0, "{api:?}: cache reads have a tier too");
    }
}
