//! A sequence that covers team restarts, interrupted conversations, keyed tables and erasures, with agents that reword
//! their writes.

use std::time::Duration;

use anthill_kit::served::Served;
use anthill_kit::wait::{pause, wait_up_to};
use serde_json::json;

use super::sequence::{Nodes, is_open};
use crate::effects::shop::{self, Shop, list, text};
use crate::erasure::{CANARY, in_dump, in_files};

const ACTIONS: usize = 8;

const PATIENCE: Duration = Duration::from_secs(90);

struct Sequence {
    random: fastrand::Rng,
    shop: Shop,
    /// The writes that the shop must get, in order, for each action.
    expected: Vec<Vec<String>>,
    /// The kinds and names by which the canaries are erased.
    subjects: Vec<[String; 2]>,
    has_killed: bool,
    story: Vec<String>,
}

/// Returns the first breach with the actions before it.
pub(super) fn run(seed: u64, database: Option<&str>) -> Result<(), String> {
    let shop = Shop::open();
    let mut nodes = match database {
        None => Nodes::Single(Box::new([shop.daemon()])),
        Some(url) => Nodes::Cluster(shop.cluster(url)),
    };
    let nodes: &mut [Served] = match &mut nodes {
        Nodes::Single(nodes) => &mut nodes[..],
        Nodes::Cluster(nodes) => nodes,
    };
    let mut sequence = Sequence {
        random: fastrand::Rng::with_seed(seed),
        shop,
        expected: Vec::new(),
        subjects: Vec::new(),
        has_killed: false,
        story: Vec::new(),
    };
    for number in 0..ACTIONS {
        sequence.act(nodes, number);
        pause(Duration::from_millis(sequence.random.u64(..120)));
    }
    sequence
        .judge(nodes, database)
        .map_err(|breach| format!("{breach}\n  {}", sequence.story.join("\n  ")))
}

impl Sequence {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.usize(..choices.len())]
    }

    fn act(&mut self, nodes: &mut [Served], number: usize) {
        let at = self.random.usize(..nodes.len());
        let node = &nodes[at];
        let user = format!("user{number}");
        let writes = match self.random.u8(..9) {
            0..=3 => {
                let bundle = self.pick(&["team", "spread", "nested"]);
                let plan = self
                    .pick(&[
                        "mail #|stall",
                        "switch on#|switch off#|switch on#",
                        "switch on#|mail #|stall",
                    ])
                    .replace('#', &number.to_string());
                shop::submit(node, bundle, &plan);
                self.story.push(format!("{bundle}: {plan}"));
                plan.trim_end_matches("|stall").to_owned()
            }
            4 | 5 => {
                let write = format!(
                    "{} slow{CANARY}{number}",
                    self.pick(&["pay", "charge", "mail", "refund"])
                );
                self.shop.interrupt([node, &nodes[0]], &user, &write);
                self.story.push(format!("interrupt: {write}"));
                self.subjects.push(["user".to_owned(), user]);
                write
            }
            6 | 7 => {
                let write = format!("{} {CANARY}{number}", self.pick(&["mail", "pay"]));
                let upload = shop::upload(node, &format!("id,text\n1,do[{write}]\n2,nothing\n"));
                for (node, file) in [(node, "/t.csv"), (&nodes[0], "")] {
                    shop::submit_table(node, &user, &format!("{upload}{file}"));
                }
                self.story.push(format!("a table, twice: {write}"));
                let subject = self
                    .pick(&[["user", &user], ["upload", &upload]])
                    .map(str::to_owned);
                self.subjects.push(subject);
                write
            }
            _ => {
                nodes[at].kill();
                nodes[at].restart();
                self.has_killed = true;
                return self.story.push("kill -9".to_owned());
            }
        };
        self.expected.push(writes.split('|').map(str::to_owned).collect());
    }

    fn judge(&self, nodes: &[Served], database: Option<&str>) -> Result<(), String> {
        let mut open = Vec::new();
        let ended = wait_up_to(PATIENCE, || {
            open = self.attend(&nodes[0]);
            pause(Duration::from_millis(200));
            open.is_empty().then_some(())
        });
        ended.ok_or_else(|| format!("stranded: {open:?}"))?;
        for expected in &self.expected {
            let mut made = self.shop.books().writes.clone();
            made.retain(|write| expected.contains(write));
            if made != *expected {
                return Err(format!("the shop got {made:?} instead of {expected:?}"));
            }
        }
        for [kind, name] in &self.subjects {
            // It is refused while a killed node still counts as live.
            let erased = wait_up_to(PATIENCE, || {
                (nodes[0]
                    .place
                    .run(["--json", "erase", kind, name, "--yes"])
                    .exit()
                    == Some(0))
                .then_some(())
            });
            erased.ok_or_else(|| format!("cannot erase {kind} {name}"))?;
        }
        let files = nodes
            .iter()
            .flat_map(|node| in_files(&node.place.path(".anthill")));
        let left: Vec<_> = files.chain(database.into_iter().flat_map(in_dump)).collect();
        left.is_empty()
            .then_some(())
            .ok_or_else(|| format!("erased data remains: {left:?}"))
    }

    /// Answers as a person who consults the shop's books, and returns what was still open. Only a crash excuses a write in doubt.
    fn attend(&self, node: &Served) -> Vec<String> {
        let post = |path: String, body| node.admin(("POST", &format!("/v1/{path}")), Some(&body));
        let busy = list(node, "conversations")
            .into_iter()
            .filter(|chat| chat["pending"] != 0);
        let mut open: Vec<_> = busy.map(|chat| chat["key"].to_string()).collect();
        for call in [list(node, "approvals"), list(node, "effects?state=in_doubt")].concat() {
            let write = format!("{} {}", text(&call["tool"]), text(&call["arguments"]["id"]));
            let is_made = self.shop.books().writes.contains(&write);
            let approval = text(&call["approval"]["approval_id"]);
            open.push(format!("{write} is {}", call["state"]));
            match text(&call["state"]) {
                "waiting" if is_made => post(
                    format!("approvals/{approval}/deny"),
                    json!({ "because": "It is done." }),
                ),
                "waiting" => post(format!("approvals/{approval}/approve"), json!({})),
                _ if self.has_killed => post(
                    format!("effects/{}/resolve", text(&call["call_id"])),
                    json!({ "finding": if is_made { "done" } else { "retry" } }),
                ),
                _ => continue,
            };
        }
        for job in list(node, "jobs").into_iter().filter(is_open) {
            if job["reason"] == "poison" && self.has_killed {
                post(format!("jobs/{}/resume", text(&job["job_id"])), json!({}));
            }
            open.push(format!(
                "{} is {}: {}",
                job["job_id"], job["status"], job["detail"]
            ));
        }
        open
    }
}
