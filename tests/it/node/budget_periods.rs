//! Jobs paused by a periodic budget resume automatically when the next period starts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::JobStatus;
use anthill_kit::jobs::append_frames;
use serde_json::json;

use super::rig::{colony, patiently};
use super::service::service_by;

/// A clock on which a test counts the hours.
#[derive(Default)]
struct Hours(AtomicU64);

impl Clock for Hours {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::SeqCst) * 60 * 60 * 1000)
    }

    fn mono(&self) -> Duration {
        Duration::from_millis(self.now().0)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn budget_held_job_resumes_in_the_next_period() {
    let colony = colony().await;
    let clock = Arc::new(Hours::default());
    let service = service_by(Arc::clone(&clock) as _, &colony, &Arc::default(), 8);
    assert_eq!(service.open().await, Ok(0));

    let job_id = JobId::new(1, 1);
    let spec = colony.spec(json!({"knowledge": {"use": false}}));
    let submitter = Some("key ci".to_owned());
    let opened = JobEvent::JobSubmitted {
        spec: Arc::new(JobSpec { submitter, ..spec }),
    };
    let paused = JobEvent::JobPaused {
        reason: ReasonCode::Held,
        partial: None,
        wall_ms: 1,
        detail: "the budget of its tenant for this hour is used up".to_owned(),
        until: None,
        obstacle: None,
        provider: None,
    };
    let frames = [opened, paused].map(|event| (vec![event], Vec::new()));
    append_frames(&*colony.store, job_id, frames).await;

    let reads = service.reads(&Caller::owner());
    let status = async || reads.show(job_id).await.expect("the job is there").row.status;
    assert_eq!(status().await, JobStatus::Paused);
    clock.0.store(1, Ordering::SeqCst);
    patiently(async {
        while status().await != JobStatus::Succeeded {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
