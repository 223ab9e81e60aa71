//! Tests of the benchmark statistics, and a smoke test of the benchmarks.

use super::*;

#[test]
fn a_spread_is_ordered() {
    let spread = SampleSpread::of(vec![3.0, 1.0, 2.0]);
    assert!(
        spread
            == SampleSpread {
                min: 1.0,
                median: 2.0,
                max: 3.0
            },
        "{spread:?}"
    );
    assert!(SampleSpread::of(Vec::new()).median.abs() < f64::EPSILON);
}

#[test]
fn median_interval_excludes_outliers_given_enough_samples() {
    let check = |count: u32, [low, median, high]: [f64; 3]| {
        // One of them lies far off, as a measurement does on a busy machine.
        let values = [1e6].into_iter().chain((1..count).map(f64::from));
        let middle = MedianEstimate::of(values.take(count as usize).collect());
        assert!(
            middle == MedianEstimate { low, median, high },
            "{count}: {middle:?}"
        );
    };
    check(0, [0.0; 3]);
    check(3, [1.0, 2.0, 1e6]);
    check(10, [2.0, 5.5, 9.0]);
    check(20, [6.0, 10.5, 15.0]);
}

#[test]
fn scraping_matches_the_whole_metric_name() {
    let scrape = "# HELP a_count x\na_count_more 7\na_count 42\n";
    assert_eq!(scraped_value(scrape, "a_count"), Some(42.0));
    assert_eq!(scraped_value(scrape, "a"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_benches_run_and_clean_up() {
    let dir = tempfile::tempdir().expect("a folder");
    let options = BenchOptions {
        n: 20,
        repetitions: 1,
        parallel: 8,
        dir: dir.path().to_owned(),
    };
    let fan = fanout(&options).await.expect("the bench runs");
    assert!(
        fan.tasks_per_second.median > 0.0 && fan.ratio_to_floor.median > 0.0,
        "{fan:?}"
    );
    assert!(fan.bytes_per_task > 0.0 && fan.frames > 1);
    let life = lifecycle(&options).await.expect("the bench runs");
    assert!(
        life.jobs_per_second.median > 0.0 && life.appends_per_commit >= 1.0,
        "{life:?}"
    );
    let steps = chain(&options).await.expect("the bench runs");
    assert!(steps.steps_per_second.median > 0.0, "{steps:?}");
    // That a model is asked has a frame of its own. The record of a step shares one with the reservation of the next; a handful
    // begins and ends a job.
    assert!(steps.frames_per_step < 2.5, "{steps:?}");
    measure_parked(dir.path(), 500)
        .await
        .expect("all but one wait, and are cancelled");
    assert_eq!(
        std::fs::read_dir(dir.path()).expect("the folder").count(),
        0,
        "nothing is left behind"
    );
}
