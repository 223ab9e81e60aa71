//! `examples/refunds` and its guide, against the example's own shop.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anthill_contracts::ports::calls::CallView;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::{installed, missing};
use anthill_kit::extent::check_speed;
use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};
use anthill_kit::running::Running;
use ignore::Walk;
use serde_json::{Value, json};

use crate::cli::workplace;
use crate::manual::{blocks, read};
use crate::served::commands::shell;
use crate::served::rig::Reply;

const EXAMPLE: &str = "examples/refunds";
const GUIDE: &str = "docs/guides/effects.md";

/// The shop's address in the example and the guide.
const ADDRESS: &str = "127.0.0.1:8099";

/// The shop on a free port, and a copy of the example that uses this port.
struct Shop {
    place: Workplace,
    address: String,
    server: Running,
}

impl Shop {
    fn open() -> Option<Self> {
        let (Some(python), Some(_)) = (installed("python3"), installed("curl")) else {
            missing("`python3` and `curl`");
            return None;
        };
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let server = Running::start(
            Command::new(python)
                .arg(root.join(EXAMPLE).join("shop.py"))
                .arg("0"),
        );
        server.wait_for_output("\n");
        let address = server.stdout().replace("listening on ", "").trim().to_owned();
        let path = anthill::config::environment().remove("PATH").unwrap_or_default();
        let place = workplace().with_variable("PATH", &path.to_string_lossy());
        for entry in Walk::new(root.join(EXAMPLE)) {
            let path = entry.expect("a directory entry").into_path();
            if let Ok(text) = fs::read_to_string(&path) {
                let relative = path.strip_prefix(root).expect("a file of the example");
                place.write(relative, text.replace(ADDRESS, &address));
            }
        }
        Some(Self {
            place,
            address,
            server,
        })
    }

    /// Runs a block of the guide, checks its exit codes, and returns its output.
    #[track_caller]
    fn follow(&self, block: &str) -> String {
        let script = block.replace(ADDRESS, &self.address);
        let script = script.replace("# exits with 3", "&& exit 1; test $? = 3");
        shell(&self.place, &script).end().ok()
    }

    /// Returns the order and amount of each refund in effect, by order.
    fn refunds(&self) -> Vec<(u64, u64)> {
        let list = Reply::of(&self.address, ("GET", "/refunds"), ("", "")).json();
        let number = |value: &Value| value.as_u64().expect("a number");
        let list = list.as_array().expect("a list").iter();
        let mut refunds: Vec<_> = list
            .map(|refund| (number(&refund["order"]), number(&refund["amount"])))
            .collect();
        refunds.sort_unstable();
        refunds
    }

    /// Returns the ID of the approval that an order's refund waits for.
    fn approval(&self, order: u64) -> String {
        let list = self.place.run(["approval", "list", "--json"]).json();
        let calls: Vec<CallView> =
            serde_json::from_value(list["approvals"].clone()).expect("a list of calls");
        let call = calls.into_iter().find(|call| call.arguments["order"] == order);
        let approval = call.and_then(|call| call.row.approval);
        approval.expect("the refund waits").approval_id.to_string()
    }
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing: {text}");
    }
}

#[test]
fn the_guide_drafts_approves_undoes_and_survives_a_crash() {
    let Some(shop) = Shop::open() else { return };
    let blocks: [String; 7] = blocks(&read(GUIDE), "sh").try_into().expect("the guide's blocks");
    let [start, draft, run, answer, undo, crash, audit] = blocks;
    assert_eq!(start, format!("python3 {EXAMPLE}/shop.py\n"));

    assert_contains(&shop.follow(&draft), &["drafted", "denied"]);
    assert_eq!(shop.refunds(), []);

    let clock = SystemClock::new();
    assert_contains(
        &shop.follow(&run),
        &[r#""order":1002"#, r#""order":1003"#, r#""order":1004"#],
    );
    check_speed("the example", clock.mono(), Duration::from_secs(10));
    assert_eq!(shop.refunds(), [(1001, 18)]);

    let names = [("KETTLE", 1002), ("CHAIRS", 1003), ("BOOTS", 1004)];
    let answer = names.iter().fold(answer, |block, (name, order)| {
        block.replace(name, &shop.approval(*order))
    });
    assert_contains(
        &shop.follow(&answer),
        &["large-refunds", "Paid 120 euros for a kettle"],
    );
    assert_eq!(shop.refunds(), [(1001, 18), (1002, 120), (1003, 60)]);
    let replies = shop.place.read("anthill-out/refunds/refunds.md");
    assert_contains(
        &replies,
        &[
            "refunded 120 euros",
            "60",
            "worn for two years",
            "more than 500 euros",
        ],
    );

    shop.follow(&undo);
    assert_eq!(shop.refunds(), []);
    let log = shop.server.stderr();
    let cancelled = log.split("DELETE /refunds/").skip(1).map(|rest| &rest[..1]);
    assert_eq!(cancelled.collect::<String>(), "321", "{log}");

    shop.follow(&crash);
    assert_eq!(shop.refunds(), [(1006, 35)]);
    assert_eq!(shop.server.stderr().matches("repeated key").count(), 1);

    assert_contains(&shop.follow(&audit), &["huge-refunds", "compensated"]);
    assert_contains(&shop.place.read("calls.csv"), &["order", "cancel_refund"]);
}

#[test]
fn the_guide_shows_the_examples_tool() {
    let tool = read(format!("{EXAMPLE}/tools/refund.toml"));
    assert_eq!(
        blocks(&read(GUIDE), "toml"),
        [format!("# tools/refund.toml\n{tool}")]
    );
}

#[test]
fn the_examples_policy_passes_its_tests() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join(EXAMPLE);
    let example = example.to_str().expect("a path");
    let checked = workplace().run(["bundle", "check", example]);
    checked.ok();
    assert_eq!(checked.stderr(), "");
    let tested = workplace().run(["policy", "test", "--bundle", example]).ok();
    assert!(tested.contains('3'), "{tested}");
}

#[test]
fn model_handles_tickets_and_sees_an_approvers_edit() {
    let Some(shop) = Shop::open() else { return };
    let model = ModelServer::start(|call| {
        let user = call.user();
        let (_, rest) = user.split_once("order 1").expect("a ticket");
        let order: u64 = format!("1{}", &rest[..3]).parse().expect("an order number");
        let ask = |name, args: Value| {
            call.asks(&[ToolAsk {
                id: name,
                name,
                args: &args.to_string(),
            }])
        };
        match call.tool_outcomes().as_slice() {
            [] => ask("order", json!({ "order": order })),
            [(_, found)] => {
                let (_, price) = found.split_once("\"price\":").expect("the order");
                let price = price.trim_start().split(',').next().unwrap_or_default();
                ask(
                    "refund",
                    json!({ "order": order, "amount": price.parse::<u64>().expect("a price") }),
                )
            }
            [.., (_, outcome)] => call.says(outcome),
        }
    });
    model.configure(&shop.place, Protocol::Openai, "");
    let run = format!("anthill run {EXAMPLE}/model.toml --model fake/m --config anthill.toml # exits with 3");
    shop.follow(&run);
    assert_eq!(shop.refunds(), [(1001, 18)]);
    let chairs = shop.approval(1003);
    shop.follow(&format!(
        "anthill approval approve {chairs} --set amount=60 --config anthill.toml # exits with 3"
    ));
    assert_eq!(shop.refunds(), [(1001, 18), (1003, 60)]);
    let last = model.calls().pop().expect("the model was called");
    assert_contains(&last.tool_outcomes()[1].1, &["changed the arguments", "60"]);
}
