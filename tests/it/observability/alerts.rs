//! The alert drill: injects five faults into real daemons and checks that a shipped alert fires for each and resolves
//! once it is fixed.
//!
//! A real Prometheus scrapes the daemons with the shipped configuration, but at a shorter interval. An alert becomes
//! pending when its fault starts, but the rules require it to last for minutes. The scraped samples are therefore
//! [stretched] to hours and evaluated again. The remaining alerts are tested in [every], [cluster] and [slow].

mod cluster;
mod every;
mod open_calls;
mod slow;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_kit::model_server::{ModelServer, Protocol, Response};
use anthill_kit::prometheus::{Prometheus, panels, program};
use anthill_kit::stretched::{self, Episode};
use anthill_kit::wait::wait_for;
use rustix::process::Signal;
use serde_json::json;

use super::config;
use crate::served::fleet::{FLEET, join};
use crate::served::rig::{Reply, Served};

/// Running daemons, by their names in Prometheus.
type Daemons = BTreeMap<&'static str, Served>;

/// A fault, and how a person finds it out. `tests/it/observability/README.md` has a row for each.
struct Fault {
    /// The daemon that has an alert for it.
    instance: &'static str,
    alert: &'static str,
    /// A dashboard, a panel of it, and a condition that this fulfils then and at no other time.
    panel: [&'static str; 3],
    /// The command that names the cause, and a part of what it says.
    command: (&'static [&'static str], &'static str),
    inject: fn(&Daemons),
    mend: fn(&Daemons),
}

/// The first one takes the commands ten seconds to notice, and the others come meanwhile.
static FAULTS: [Fault; 5] = [
    Fault {
        instance: "still",
        alert: "AnthillDown",
        panel: ["fleet", "Nodes", "< 6"],
        command: (&["doctor", "--server"], "AH0703"),
        inject: |daemons| daemons["still"].signal(Signal::STOP),
        mend: |daemons| daemons["still"].signal(Signal::CONT),
    },
    Fault {
        instance: "one",
        alert: "AnthillNodesAway",
        panel: ["links", "Unreachable nodes", "> 0"],
        command: (&["doctor", "--server"], "unreachable since"),
        inject: |daemons| daemons["two"].signal(Signal::STOP),
        mend: |daemons| daemons["two"].signal(Signal::CONT),
    },
    Fault {
        instance: "budget",
        alert: "AnthillBudgetNearlySpent",
        panel: ["tenant", "Used budget", "> 0.8"],
        command: (&["job", "why", "word"], "is exhausted"),
        inject: |daemons| {
            ask(&daemons["budget"], "Say a word.");
            // The job waits for the next day.
            ask(&daemons["budget"], "Say another word.");
        },
        mend: |daemons| configure(&daemons["budget"], ["tokens_out = 55", "tokens_out = 5500"]),
    },
    Fault {
        instance: "disk",
        alert: "AnthillNotReady",
        panel: ["node", "Ready", "< 1"],
        command: (&["doctor", "--server"], "cannot write: "),
        inject: fill,
        mend: |daemons| configure(&daemons["disk"], ["= 200000", "= 200000000"]),
    },
    Fault {
        instance: "provider",
        alert: "AnthillProviderAway",
        panel: ["providers", "Open breakers", "> 0"],
        command: (&["job", "why", "word"], "HTTP 503"),
        inject: |daemons| {
            IS_DOWN.store(true, Ordering::Relaxed);
            // The job waits for the provider.
            assert_eq!(submit(&daemons["provider"], "Say a word.").status, 200);
        },
        mend: |daemons| {
            IS_DOWN.store(false, Ordering::Relaxed);
            ask(&daemons["provider"], "Say the last word.");
        },
    },
];

/// A journal that one tenant can fill.
const SMALL_DISK: &str =
    "[data]\njournal_bytes_max = 200000\n[serve.tenants.default]\njobs_bytes_max = 1000000000\n";

/// Whether the provider refuses all requests.
static IS_DOWN: AtomicBool = AtomicBool::new(false);

impl Fault {
    /// Whether its alert has begun, whether or not it has lasted long enough to wake a person.
    fn is_alerting(&self, prometheus: &Prometheus) -> bool {
        stretched::has_begun(prometheus, [self.alert, self.instance])
    }

    /// Whether each expression of its panel shows it, with this daemon chosen on top of the dashboard.
    fn is_shown(&self, prometheus: &Prometheus) -> bool {
        let [dashboard, title, condition] = self.panel;
        let mut panels = panels(dashboard, self.instance).into_iter();
        let panel = panels.find(|panel| panel.title == title);
        let panel = panel.unwrap_or_else(|| panic!("{dashboard} has no panel `{title}`"));
        panel.expressions.iter().all(|expression| {
            let shown = format!("({expression}) {condition}");
            !prometheus.query(&shown).is_empty()
        })
    }
}

/// A daemon whose jobs ask a model for a word.
fn asking(model: &ModelServer, more: &str) -> Served {
    let models = model.config(Protocol::Openai, "");
    let served = Served::start(&format!("{models}[serve.bundles]\nword = \"word\"\n{more}"));
    served.place.write("word/bundle.toml", "name = \"word\"\n");
    served.place.write(
        "word/roles/teller.md",
        "---\nname: teller\nanthill:\n  input: none\n  output: text\n---\nSay a word.\n",
    );
    served
}

/// Hands in a job with one agent, which asks its model once.
fn submit(served: &Served, goal: &str) -> Reply {
    let job = json!({
        "name": "word",
        "goal": goal,
        "bundle": "word",
        "model": "fake/m",
        "work": { "answer_tokens_max": 55 },
    });
    served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job))
}

/// The same, and waits until the job has ended or paused.
fn ask(served: &Served, goal: &str) {
    let submitted = submit(served, goal).json();
    let path = format!("/v1/jobs/{}", submitted["job_id"].as_str().expect("an id"));
    wait_for("the end of the run", || {
        let job = served.call(("GET", &path), Some(&served.admin_key), None).json();
        (job["status"] != "running").then_some(())
    });
}

/// Hands in jobs until there is no room for them.
fn fill(daemons: &Daemons) {
    let long = "Really? ".repeat(900);
    let is_full = (0..1000).any(|number| {
        let goal = format!("Say {number}. {long}");
        submit(&daemons["disk"], &goal).status != 200
    });
    assert!(is_full, "the journal has a limit");
}

/// Has a daemon go by another configuration.
fn configure(served: &Served, [old, new]: [&str; 2]) {
    let config = served.place.read("anthill.toml");
    served.place.write("anthill.toml", config.replace(old, new));
    served.place.run(["reload"]).ok();
}

/// Whether all daemons are at work and reach each other, and no fault has its alert.
fn are_well(prometheus: &Prometheus) -> bool {
    let ready = prometheus.query("sum(anthill_daemon_ready) == 6 and sum(anthill_cluster_away_nodes) == 0");
    !ready.is_empty() && !FAULTS.iter().any(|fault| fault.is_alerting(prometheus))
}

#[test]
fn each_fault_has_an_alert_a_panel_and_a_diagnosis() {
    let Some((place, promtool)) = Prometheus::place().zip(program("promtool")) else {
        return;
    };
    let model = ModelServer::start(|call| {
        if IS_DOWN.load(Ordering::Relaxed) {
            Response::status(503, "text/plain", "not now")
        } else {
            call.says("ants")
        }
    });
    let budget = "[serve.budget]\nday = { tokens_out = 55 }\n\
                  [serve.tenants.default]\nbudget.day = { tokens_out = 55 }\n";
    let daemons = Daemons::from([
        ("one", Served::start(FLEET)),
        ("two", Served::start(FLEET)),
        ("still", Served::start("")),
        ("budget", asking(&model, budget)),
        ("disk", asking(&model, SMALL_DISK)),
        ("provider", asking(&model, "")),
    ]);
    let watched = daemons
        .iter()
        .map(|(name, served)| (*name, served.health.as_str()));
    let prometheus = Prometheus::watch(place, watched);
    join(&daemons["one"], &daemons["two"]);
    wait_for("alerts and panels that tell of no fault", || {
        let is_shown = FAULTS.iter().any(|fault| fault.is_shown(&prometheus));
        (are_well(&prometheus) && !is_shown).then_some(())
    });
    let look = |answering: usize| stretched::look(&prometheus, prometheus.now(), answering);
    let well = look(6);

    let asked = FAULTS.each_ref().map(|fault| {
        (fault.inject)(&daemons);
        wait_for(fault.alert, || {
            (fault.is_alerting(&prometheus) && fault.is_shown(&prometheus)).then_some(())
        });
        let (command, _) = fault.command;
        daemons[fault.instance].place.launch(command)
    });
    let panel = |dashboard: &str, title: &str| {
        let found = panels(dashboard, "still")
            .into_iter()
            .find(|panel| panel.title == title);
        prometheus.query(&found.expect("the panel exists").expressions[0])
    };
    wait_for("a dead node to be shown as not ready", || {
        matches!(&panel("node", "Ready")[..], [dead] if dead.value == 0.0).then_some(())
    });
    // Two of the daemons stand still.
    let begun = look(4);
    // The faults last, and what is counted of them grows.
    let retries = || prometheus.query("sum(anthill_models_retries_total{instance=\"provider\"})")[0].value;
    let before = retries();
    wait_for("another try", || (retries() > before).then_some(()));
    for (fault, asked) in FAULTS.iter().zip(asked) {
        let told = asked.end();
        let (command, cause) = fault.command;
        let told = told.stdout() + &told.stderr();
        assert!(told.contains(cause), "{command:?} does not say `{cause}`: {told}");
    }
    let lasting = look(4);

    // The model first, because other daemons go on with their jobs.
    for fault in FAULTS.iter().rev() {
        (fault.mend)(&daemons);
    }
    wait_for("the end of all alerts", || are_well(&prometheus).then_some(()));
    let episode = Episode {
        well,
        faulty: vec![begun, lasting],
        minutes: 45,
        alerts: FAULTS.iter().map(|fault| [fault.alert, fault.instance]).collect(),
    };
    stretched::judge(promtool, &[episode], &look(6));
}

#[test]
fn drill_is_documented() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/observability/README.md");
    let page = fs::read_to_string(path).expect("it is there");
    for fault in &FAULTS {
        let [dashboard, title, _] = fault.panel;
        let (command, cause) = fault.command;
        let row = format!(
            "| `{}` | {title} ({dashboard}) | `anthill {}`: {cause} |\n",
            fault.alert,
            command.join(" ")
        );
        assert!(
            page.contains(&row),
            "tests/it/observability/README.md has no row that ends in\n{row}"
        );
    }
}

#[test]
fn promtool_accepts_the_config_and_rule_tests() {
    let Some(promtool) = program("promtool") else {
        return;
    };
    for arguments in [
        ["check", "config", "prometheus.yml"],
        ["test", "rules", "alerts_test.yml"],
    ] {
        let mut command = Command::new(&promtool);
        command.args(arguments).current_dir(config("prometheus"));
        let ran = command.output().expect("it runs");
        let said = [ran.stdout, ran.stderr].map(|said| String::from_utf8_lossy(&said).into_owned());
        assert!(ran.status.success(), "{arguments:?}: {}", said.concat());
    }
}
