//! A client that submits jobs through one round-robin address, and retries each with its idempotency key until it is acknowledged.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_kit::cluster::Cluster;
use anthill_kit::http::Reply;
use anthill_kit::tcp_proxy::TcpProxy;
use anthill_kit::wait::{WAIT_MAX, pause, wait_up_to};

use super::workload::{self, TENANTS};

/// Time between two jobs, which run for about a second each.
const INTERVAL: Duration = Duration::from_millis(300);

/// Time before a retry.
const BACKOFF: Duration = Duration::from_millis(50);

pub(super) struct Client {
    entry: TcpProxy,
    /// The API keys of [`TENANTS`].
    keys: [String; 2],
}

impl Client {
    pub(super) fn new(nodes: &Cluster) -> Self {
        Self {
            entry: nodes.round_robin(),
            keys: TENANTS.map(|tenant| nodes[0].key(tenant, "developer", tenant)),
        }
    }

    /// Submits jobs until `is_over` is set, and returns their ids by job number.
    pub(super) fn submit_until(&self, is_over: &AtomicBool) -> Vec<String> {
        // Each job has a thread, so that a frozen node delays only the requests that reach it.
        std::thread::scope(|scope| {
            let mut submissions = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let number = submissions.len() as u64;
                submissions.push(scope.spawn(move || self.submit(number)));
                pause(INTERVAL);
            }
            let ended = submissions.into_iter().map(std::thread::ScopedJoinHandle::join);
            ended.map(|id| id.expect("the job is acknowledged")).collect()
        })
    }

    fn submit(&self, number: u64) -> String {
        // The period differs from the number of nodes, so that every node gets jobs of both tenants.
        let key = &self.keys[usize::from(number % 4 == 3)];
        let headers = format!("Authorization: Bearer {key}\r\nIdempotency-Key: job-{number}\r\n");
        let address = self.entry.address().to_string();
        let body = workload::job(number).to_string();
        let mut last = None;
        let mut backoff = BACKOFF;
        let id = wait_up_to(WAIT_MAX, || {
            match Reply::try_of(&address, ("POST", "/v1/jobs"), (&headers, &body)) {
                Some(reply) if reply.status == 200 => {
                    // A node can be killed between the head and the body.
                    let body: serde_json::Value = serde_json::from_slice(&reply.body).ok()?;
                    return body["job_id"].as_str().map(str::to_owned);
                }
                Some(reply) => {
                    let is_transient = [409, 429, 503].contains(&reply.status);
                    assert!(is_transient, "job {number}: {} {}", reply.status, reply.text());
                    last = Some(reply.text());
                }
                None => {}
            }
            pause(backoff);
            backoff = (backoff * 2).min(100 * BACKOFF);
            None
        });
        id.unwrap_or_else(|| panic!("job {number} was never acknowledged: {last:?}"))
    }
}
