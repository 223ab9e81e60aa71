//! The work for a job does not grow with knowledge that the job does not use.
//!
//! Work is counted in allocated bytes, which covers every fact that is copied, indexed or encoded. The actor and its store run on
//! the test's thread, so the count does not depend on the machine's load.

use super::*;

/// Returns the bytes allocated for 20 jobs, beside this many signals about other work.
fn bytes_of_jobs(signals: u32) -> u64 {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let runtime = runtime.expect("a runtime");
    let (handle, _) = runtime.block_on(start(Arc::new(MemoryKnowledge::default())));
    let contribute = async |number: u32| {
        let words =
            (0..8).map(|word| Digest::of(&(number * 8 + word).to_le_bytes()).to_string()[3..9].to_owned());
        let contribution = Contribution {
            scope: format!("other{}/task", number % 20).parse().expect("a scope"),
            proposal: Proposal {
                polarity: Polarity::Do,
                body: SignalBody::Text {
                    text: words.collect::<Vec<_>>().join(" "),
                },
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: String::new(),
            },
            tenant: FactOrigin::tenant_number(&TenantId::default()),
            share: Visibility::Tenant,
            born_in: None,
            bundle: BundleClass::default(),
        };
        let contributed = handle.contribute(contribution).await.expect("it is accepted");
        assert!(contributed.is_new);
    };
    let run_job = async |number: u32| {
        let request = ask(number);
        let job_id = request.job_id;
        let cut = handle.cut(request.job_id).await.expect("a snapshot");
        // Something is learned between the job's start and its task, as on a busy node.
        contribute(signals + number).await;
        let receipt = handle
            .recall(RecallRequest {
                cut: Some(cut),
                ..request
            })
            .await;
        let report = conclusion(&receipt.expect("a receipt"));
        handle.conclude(report).await.expect("it is durable");
        handle.release(job_id);
    };
    runtime.block_on(async {
        for number in 0..signals {
            contribute(number).await;
        }
        run_job(0).await;
    });
    let measured = allocation_counter::measure(|| {
        runtime.block_on(async {
            for number in 1..=20 {
                run_job(number).await;
            }
        });
    });
    measured.bytes_total
}

#[test]
fn a_job_allocates_no_more_beside_unrelated_signals() {
    let without = bytes_of_jobs(0);
    let with = bytes_of_jobs(2_000);
    assert!(without > 100_000, "only {without} bytes were counted");
    assert!(
        with < without * 3 / 2,
        "{with} bytes with signals, {without} without"
    );
}
