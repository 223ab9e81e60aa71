//! One sequence: random actions, after which a simulated operator drives every job to its end.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::served::Served;
use anthill_kit::wait::{pause, wait_up_to};
use serde_json::{Value, json};

use super::mocks::{self, Books, TOKENS, TOOLS};

const ACTIONS: usize = 16;

/// The lead that every other seed has, under which the clerk works in a child job.
const LEAD: [(&str, &str); 2] = [
    (
        "roles/lead.md",
        "---\nanthill: {input: none, delegates: [clerk], run: {program: [sh, programs/lead]}}\n---\n",
    ),
    (
        "programs/lead",
        r#"read -r _; echo '{"tool":{"name":"delegate","args":{"task":"All."}}}'; read -r _; echo '{"finish":"Done."}'"#,
    ),
];

/// Most commands that a failure lists.
const STORY_LINES_MAX: usize = 60;

/// Responses that a tenant's budget pays for, in the sequences that have one.
const BUDGET_RESPONSES: u64 = 7;

/// The longest wait for jobs to end, or for a notice.
const PATIENCE: Duration = Duration::from_secs(40);

pub(super) enum Nodes {
    Single(Box<[Served; 1]>),
    Cluster(Cluster),
}

pub(super) struct Sequence {
    random: fastrand::Rng,
    nodes: Nodes,
    /// The node that gets the next command.
    at: usize,
    books: Arc<Mutex<Books>>,
    _world: ModelServer,
    orders: u64,
    /// The orders that must be paid and shipped in the end.
    due: BTreeSet<u64>,
    story: Vec<String>,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn order_of(job: &Value) -> u64 {
    text(&job["goal"])
        .split('#')
        .nth(1)
        .and_then(|order| order.parse().ok())
        .expect("an order")
}

pub(super) fn is_open(job: &Value) -> bool {
    ["running", "paused"].contains(&text(&job["status"]))
}

impl Sequence {
    pub(super) fn start(seed: u64, database: Option<&str>) -> Self {
        let tokens_left = (seed % 4 == 3).then_some(BUDGET_RESPONSES * TOKENS);
        let books = Arc::new(Mutex::new(Books {
            tokens_left,
            ..Books::default()
        }));
        let shared = Arc::clone(&books);
        let world = ModelServer::start(move |call| mocks::respond(&shared, call));
        let budget = tokens_left
            .map(|tokens| format!("[serve.tenants.default]\nbudget.month.tokens_out = {tokens}\n"));
        let place = || {
            let place = crate::cli::workplace();
            let url = world.url();
            let tool = |name: &str, keys: &str| {
                let host = url.trim_start_matches("http://");
                format!(
                    "description = \"Acts.\"\narguments = \"any\"\nurl = \"{url}/{name}\"\nhosts = [\"{host}\"]\n{keys}"
                )
            };
            for shop in ["shop", "next"] {
                let role = format!(
                    "---\ntools: [pay, ship]\nanthill: {{input: none, output: text, spread: true}}\n---\nYou work at {shop}.\n"
                );
                place.write(format!("{shop}/bundle.toml"), "name = \"shop\"\n");
                place.write(format!("{shop}/contracts/any.json"), r#"{"type": "object"}"#);
                place.write(format!("{shop}/roles/clerk.md"), role);
                for (path, text) in LEAD.iter().filter(|_| seed % 2 == 1) {
                    place.write(format!("{shop}/{path}"), text);
                }
                place.write(
                    format!("{shop}/tools/pay.toml"),
                    tool("pay", super::super::scripted::KEYED),
                );
                place.write(
                    format!("{shop}/tools/ship.toml"),
                    tool("ship", "effect = \"irreversible\"\n"),
                );
            }
            let rule = "[[rules]]\nname = \"even\"\ntools = [\"pay\"]\nwhen = \"int(args.order) % 2 == 0\"\ndecision = \"ask\"\n";
            place.write("policy.toml", format!("default = \"allow\"\n{rule}"));
            let secret = place.write("secret", format!("whsec_{}", "abcd".repeat(8)));
            let config = format!(
                "{}[policy]\nfile = \"policy.toml\"\nself_approval = true\n[serve.bundles]\nshop = \"shop\"\nnext = \"next\"\n\
                 [serve.webhooks.desk]\nurl = \"{url}/hook\"\nsecrets = [\"file:{}\"]\n{}",
                world.config(Protocol::Openai, ""),
                secret.display(),
                budget.as_deref().unwrap_or_default()
            );
            (place, config)
        };
        let nodes = match database {
            None => {
                let (place, config) = place();
                Nodes::Single(Box::new([Served::start_in(place, &config)]))
            }
            Some(url) => {
                let mut cluster = Cluster::start(url, 0, "");
                for (place, config) in [place(), place()] {
                    cluster.add(place, &config);
                }
                Nodes::Cluster(cluster)
            }
        };
        Self {
            random: fastrand::Rng::with_seed(seed),
            nodes,
            at: 0,
            books,
            _world: world,
            orders: 0,
            due: BTreeSet::new(),
            story: Vec::new(),
        }
    }

    /// Returns the breaches with what has led to them.
    pub(super) fn run(mut self) -> Result<(), String> {
        for _ in 0..ACTIONS {
            if matches!(self.nodes, Nodes::Cluster(_)) {
                self.at = self.random.usize(..2);
            }
            match self.random.u8(..if self.orders < 2 { 1 } else { 14 }) {
                0 | 1 => self.submit(),
                2 | 3 => self.approve(),
                4 | 5 => self.cancel(),
                6 => self.switch_hold(),
                7 => self.invalidate(),
                8..=10 => self.fork(),
                11 => self.roll_out(),
                _ => self.kill(),
            }
            pause(Duration::from_millis(self.random.u64(..120)));
        }
        self.finish();
        let breaches = self.books().breaches.join("; ");
        self.story.truncate(STORY_LINES_MAX);
        breaches
            .is_empty()
            .then_some(())
            .ok_or_else(|| format!("{breaches}\n  {}", self.story.join("\n  ")))
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().expect("a lock")
    }

    fn node(&mut self) -> &mut Served {
        match &mut self.nodes {
            Nodes::Single(nodes) => &mut nodes[0],
            Nodes::Cluster(nodes) => &mut nodes[self.at],
        }
    }

    /// Runs a command, which may be refused.
    fn command(&mut self, command: &str) -> bool {
        let finished = self
            .node()
            .place
            .run(command.split(' ').chain(["--config", "anthill.toml"]));
        self.story
            .push(format!("{command}: exit code {:?}", finished.exit()));
        finished.exit() == Some(0)
    }

    /// Sends a request, which may be refused.
    fn post(&mut self, path: &str, body: &Value) -> bool {
        let status = self
            .node()
            .admin(("POST", &format!("/v1/{path}")), Some(body))
            .status;
        self.story.push(format!("{path} {body}: {status}"));
        status == 200
    }

    fn list(&mut self, path: &str) -> Vec<Value> {
        let page = self.node().admin(("GET", &format!("/v1/{path}")), None).json();
        page["rows"]
            .as_array()
            .unwrap_or_else(|| panic!("{path}: {page}"))
            .clone()
    }

    fn pick(&mut self, path: &str, fits: impl Fn(&Value) -> bool) -> Option<Value> {
        let mut rows = self.list(path);
        rows.retain(fits);
        // One number is drawn in any case, so that the later actions do not depend on timing.
        let place = self.random.usize(..).checked_rem(rows.len())?;
        Some(rows.swap_remove(place))
    }

    fn next_job(&mut self, is_draft: bool) -> Value {
        self.orders += 1;
        self.due.extend((!is_draft).then_some(self.orders));
        json!({
            "name": "order", "goal": format!("Settle order #{}#.", self.orders), "bundle": "shop", "model": "fake/m",
            "draft": is_draft, "work": { "answer_tokens_max": TOKENS }, "knowledge": { "use": false },
        })
    }

    fn submit(&mut self) {
        let is_draft = self.random.u8(..3) == 0;
        let job = self.next_job(is_draft);
        assert!(self.post("jobs", &job), "{:?}", self.story);
    }

    /// Notes the approval of a waiting call, and returns its ID and the amount if it is to be edited.
    fn grant(&mut self, call: &Value) -> (String, Option<u64>) {
        let order = call["arguments"]["order"].as_u64().expect("an order");
        let edit = (call["position"] == 0 && order.is_multiple_of(4)).then_some(40);
        self.books().approved.insert((order, edit.unwrap_or(50)));
        (text(&call["approval"]["approval_id"]).to_owned(), edit)
    }

    fn approve(&mut self) {
        if let Some(call) = self.pick("approvals", |_| true) {
            let (id, edit) = self.grant(&call);
            let edit = edit.map(
                |amount| json!({ "arguments": { "order": call["arguments"]["order"], "amount": amount } }),
            );
            self.post(
                &format!("approvals/{id}/approve"),
                &edit.unwrap_or_else(|| json!({})),
            );
        }
    }

    /// Cancels a job, by preference in the middle of a write.
    fn cancel(&mut self) {
        if self.random.bool() {
            self.submit();
        }
        let slow = wait_up_to(Duration::from_millis(300), || self.books().in_flight);
        if let Some(job) = self.pick("jobs", |job| {
            is_open(job) && slow.is_none_or(|order| order == order_of(job))
        }) {
            self.due.remove(&order_of(&job));
            self.post(&format!("jobs/{}/cancel", text(&job["job_id"])), &json!({}));
        }
    }

    fn switch_hold(&mut self) {
        let verb = if self.random.bool() { "pause" } else { "kill" };
        if self.books().hold.take().is_some() {
            assert!(self.command("resume effects"), "{:?}", self.story);
            return;
        }
        assert!(self.command(&format!("{verb} effects")), "{:?}", self.story);
        let mut books = self.books();
        // A keyed write may be on its way again.
        let is_under_way = |write: &&mocks::Write| write.0 == "pay" || !books.done.contains_key(write);
        let is_free = |(tool, order): &&mocks::Write| {
            tool != "pay"
                || !mocks::needs_approval(*order)
                || books.approved.iter().any(|(approved, _)| approved == order)
        };
        let may_arrive = books
            .asked
            .iter()
            .filter(is_under_way)
            .filter(is_free)
            .cloned()
            .collect();
        books.hold = Some(may_arrive);
    }

    fn invalidate(&mut self) {
        let Some(job) = self.pick("jobs", |job| job["status"] == "succeeded") else {
            return;
        };
        let job_id = text(&job["job_id"]);
        let task_id = self.list(&format!("jobs/{job_id}/tasks"))[0]["task_id"].take();
        self.post(
            &format!("jobs/{job_id}/resume"),
            &json!({ "invalid": { "task_id": task_id, "because": "Check it." } }),
        );
    }

    fn fork(&mut self) {
        let model = self.random.bool().then_some("fake/other");
        // A draft or a cancelled job has writes left to make.
        let is_parent = |job: &Value| job["provenance"]["fork"].is_null() && !is_open(job);
        let unfinished = self.pick("jobs", |job| {
            is_parent(job) && (job["draft"] == true || job["status"] == "cancelled")
        });
        if let Some(job) = self
            .pick("jobs", is_parent)
            .into_iter()
            .chain(unfinished)
            .next_back()
        {
            self.post(
                &format!("jobs/{}/fork", text(&job["job_id"])),
                &json!({ "live": true, "model": model }),
            );
        }
    }

    fn roll_out(&mut self) {
        if !self.command("bundle rollout start shop next --steps 50 --jobs 2") {
            self.command("bundle rollout abort shop");
        }
    }

    /// Kills a node. Before a single daemon starts again, commands run jobs without it.
    fn kill(&mut self) {
        if self.random.bool() && self.books().hold.is_none() {
            self.switch_hold();
        }
        let waiting = self.pick("approvals", |_| true);
        let open = self.pick("jobs", is_open);
        self.node().kill();
        self.story.push("kill -9".to_owned());
        if matches!(self.nodes, Nodes::Single(_)) {
            if let Some((id, edit)) = waiting.map(|call| self.grant(&call)) {
                let edit = edit.map(|amount| format!(" --set amount={amount}"));
                self.command(&format!("approval approve {id}{}", edit.unwrap_or_default()));
            }
            if let Some(job) = open {
                self.command(&format!("job resume {}", text(&job["job_id"])));
            }
            let job = self.next_job(false);
            self.node().place.write("job.json", job.to_string());
            self.command("run job.json");
        }
        self.node().restart();
    }

    /// Answers whatever needs a person, once it has been announced, until no job can go on.
    fn finish(&mut self) {
        if self.books().hold.is_some() {
            self.switch_hold();
        }
        let mut left = Vec::new();
        let ended = wait_up_to(PATIENCE, || {
            left = self.attend();
            pause(Duration::from_millis(100));
            left.is_empty().then_some(())
        });
        let mut books = self.books();
        books
            .breaches
            .extend(ended.is_none().then(|| format!("stranded: {left:?}")));
        let is_complete = |order: &&u64| {
            TOOLS
                .iter()
                .all(|tool| books.done.contains_key(&((*tool).to_owned(), **order)))
        };
        let missing = self
            .due
            .iter()
            .find(|order| !is_complete(order) && !books.given_up.contains(order));
        let missing = missing
            .filter(|_| books.tokens_left.is_none())
            .map(|order| format!("order {order} is missing a write"));
        books.breaches.extend(missing);
    }

    /// Whether a person has been told to resume a job. A command tells its user itself.
    fn needs_resume(&self, job: &Value) -> bool {
        let notice = ("job.paused".to_owned(), text(&job["job_id"]).to_owned());
        job["submitter"].is_null() || self.books().notices.contains(&notice)
    }

    /// Makes one round, and returns what was still open.
    fn attend(&mut self) -> Vec<String> {
        let mut open = Vec::new();
        for (path, kind) in [
            ("approvals", "approval.wanted"),
            ("effects?state=in_doubt", "effect.in_doubt"),
        ] {
            for call in self.list(path) {
                let id = text(&call["call_id"]);
                if !self.books().notices.contains(&(kind.to_owned(), id.to_owned())) {
                    open.push(format!("no notice {kind} for {id}"));
                    continue;
                }
                open.push(format!("{id} is {}", call["state"]));
                let order = call["arguments"]["order"].as_u64().expect("an order");
                if call["state"] == "waiting" {
                    self.approve();
                } else if self
                    .books()
                    .done
                    .contains_key(&(text(&call["tool"]).to_owned(), order))
                {
                    self.post(&format!("effects/{id}/resolve"), &json!({ "finding": "done" }));
                } else if !self.post(&format!("effects/{id}/resolve"), &json!({ "finding": "retry" })) {
                    self.post(&format!("effects/{id}/resolve"), &json!({ "finding": "failed" }));
                }
            }
        }
        let can_go_on = |job: &Value| is_open(job) && job["obstacle"]["budget"].is_null();
        for job in self.list("jobs").into_iter().filter(can_go_on) {
            let id = text(&job["job_id"]);
            open.push(format!("{id} is {}: {}", job["status"], job["detail"]));
            let has_rival = text(&job["detail"]).contains("shares this job's writes");
            if has_rival {
                self.due.remove(&order_of(&job));
                self.post(&format!("jobs/{id}/cancel"), &json!({}));
            } else if job["status"] == "paused" && self.needs_resume(&job) {
                self.post(&format!("jobs/{id}/resume"), &json!({}));
            }
        }
        open
    }
}
