//! Tests of the screens and key handling of `anthill top`, against a mock daemon.

use std::future::ready;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::services::PortFuture;
use anthill_contracts::ports::store::{JobRow, JobStatus, TaskRow};
use anthill_kit::cli::golden;
use anthill_kit::jobs::job_row;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::Cell;
use serde::de::DeserializeOwned;

use super::attention::attention_items;
use super::keys::{Key, parse_keys};
use super::poll::{
    CALLS_LISTED_MAX, ExplanationCache, IDLE_MS, JobDetails, ListRows, PollResponse, STUCK_MS, VisibleList,
};
use super::state::ROWS_MAX;
use super::*;
use crate::commands::doctor::daemon::DaemonReport;
use crate::view::call::tests::refund;

/// 2027-01-15 08:00:00.
const NOW: Timestamp = Timestamp(1_800_000_000_000);

fn of<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("it has the fields of its type")
}

fn job_id(number: u128) -> JobId {
    JobId::new(1, number)
}

/// A job that has written something this many seconds ago.
fn job(number: u128, name: &str, status: JobStatus, ago: u64) -> JobView {
    let row = JobRow {
        job_id: job_id(number),
        name: name.to_owned(),
        status,
        updated_at: Timestamp(NOW.0 - ago * 1000),
        tasks: 5,
        tasks_succeeded: 3,
        spent: of(json!({ "tokens_in": 12_000, "tokens_out": 345, "usd_micro": 21_000 })),
        ..job_row()
    };
    let is_led = status == JobStatus::Running;
    JobView {
        row,
        is_led,
        is_queued: false,
    }
}

/// One that has paused for this reason.
fn paused(number: u128, name: &str, reason: &str, detail: &str) -> JobView {
    let mut view = job(number, name, JobStatus::Paused, 600);
    view.row.reason = Some(reason.parse().expect("a reason"));
    view.row.detail = Some(detail.to_owned());
    view
}

fn why() -> Value {
    json!({
        "job_id": job_id(4),
        "moves": false,
        "reasons": [{
            "kind": "turn",
            "text": "its agents wait for their turn: 12 others are before them",
            "since": NOW.0 - 60_000,
            "remedy": "`anthill tenant list` shows who is at work",
        }],
    })
}

fn report() -> DaemonReport {
    let node = |name: &str, state: &str, problem: Option<&str>| {
        json!({
            "node": "1", "name": name, "address": "10.0.0.1:7702", "state": state, "problem": problem,
            "certificate_ends": u64::MAX, "version": "0.1.0",
        })
    };
    let tenant = |name: &str, usd_micro: u64| {
        json!({
            "tenant": name, "jobs": 1, "agents": 16, "waiting": 12, "weight": 1,
            "today": { "usd_micro": usd_micro, "tokens_in": 1_200_000 }, "month": { "usd_micro": 31_500_000 },
            "budget": { "hour": {}, "day": { "usd": 5.0 }, "month": {} },
        })
    };
    DaemonReport {
        health: of(json!({ "hindrances": [], "version": "0.1.0", "up_ms": 11_100_000, "jobs": 2 })),
        holds: Ok(vec![of(json!({
            "scope": "tool:fetch", "by": "ann", "because": "the site is slow", "since": NOW.0 - 3_600_000,
        }))]),
        levels: Ok(Vec::new()),
        tenants: Ok(vec![
            of(tenant("default", 1_200_000)),
            of(tenant("lab", 4_750_000)),
        ]),
        nodes: Ok(vec![
            of(node("one", "here", None)),
            of(node("two", "down", Some("no answer within 5 s"))),
        ]),
    }
}

/// The answer to what a state wants.
fn answers(state: &TopState, rows: ListRows) -> PollResponse {
    PollResponse {
        polled_at: NOW,
        report: report(),
        paused: vec![
            paused(
                2,
                "broken",
                "poison",
                "the daemon has ended 3 times while it went on with it",
            ),
            paused(
                3,
                "release",
                "unanswered",
                "`approve` asks: Publish it? (yes, no)",
            ),
            paused(5, "later", "held", "tool:fetch is held back"),
        ],
        calls: Vec::new(),
        stalled: Vec::new(),
        list: state.visible_list(),
        rows,
    }
}

fn some_jobs(next: Option<JobId>) -> ListRows {
    ListRows::Jobs(JobPage {
        jobs: vec![
            job(4, "sea", JobStatus::Running, 60),
            paused(
                3,
                "release",
                "unanswered",
                "`approve` asks: Publish it? (yes, no)",
            ),
            job(1, "ants\u{1b}[2J", JobStatus::Succeeded, 7200),
        ],
        whys: vec![of(why())],
        next,
    })
}

fn some_tasks() -> ListRows {
    let task = |node: &str, label: Option<&str>, (status, detail): (&str, &str)| -> TaskRow {
        of(json!({
            "task_id": TaskId::derive(job_id(4), node, None), "node": node, "label": label, "status": status,
            "attempt": 1, "detail": Some(detail).filter(|text| !text.is_empty()),
            "spent": { "tokens_in": 2400, "tokens_out": 69, "usd_micro": 4000 },
            "started_at": 1000, "ended_at": 13_500,
        }))
    };
    ListRows::Tasks(Some(Box::new(JobDetails {
        view: job(4, "sea", JobStatus::Running, 60),
        why: of(why()),
        parked: [].into(),
        model: Some("builtin/extract".parse().expect("a model")),
        tasks: vec![
            task("plan", None, ("succeeded", "")),
            task(
                "read",
                Some("docs/tides.md"),
                ("failed", "3 quotations do not stand in the document"),
            ),
            task("read", Some("docs/waves.md"), ("succeeded", "")),
            task(
                "read",
                Some("docs/a-very-long-name-of-a-document.md"),
                ("succeeded", ""),
            ),
            task("write", None, ("running", "")),
        ],
    })))
}

/// A state that has heard of some jobs, on a screen with this many rows.
fn known(height: usize) -> TopState {
    let mut state = TopState::new(crate::invocation::CliInvocation::default());
    state.set_height(height);
    state.apply_response(answers(&state, some_jobs(None)));
    state
}

fn press(state: &mut TopState, keys: &str) {
    for key in parse_keys(keys.as_bytes()) {
        assert!(state.handle_key(key).is_continue(), "{key:?}");
    }
}

/// What stands on a screen of this size.
fn screen(state: &TopState, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("there is no terminal to fail");
    let drawn = terminal.draw(|frame| {
        let area = frame.area();
        frame.render_widget(page::render(state, area), area);
    });
    let buffer = drawn.expect("there is no terminal to fail").buffer;
    let rows = buffer.content().chunks(usize::from(width));
    let lines = rows.map(|row| row.iter().map(Cell::symbol).collect::<String>());
    lines.map(|line| line.trim_end().to_owned() + "\n").collect()
}

#[test]
fn screens_match_their_golden_files() {
    for (width, height) in [(80, 24), (140, 40)] {
        let mut state = known(usize::from(height));
        let mut shown = String::new();
        let mut show = |name: &str, state: &TopState| {
            shown.extend(["=== ", name, "\n", &screen(state, width, height)]);
        };
        show("jobs", &state);
        press(&mut state, "\r");
        state.apply_response(answers(&state, some_tasks()));
        press(&mut state, "j");
        show("a job", &state);
        for (keys, name) in [
            ("1j", "needs attention"),
            ("3", "tenants"),
            ("4", "the fleet"),
            ("?", "help"),
        ] {
            press(&mut state, keys);
            show(name, &state);
        }
        press(&mut state, "?2");
        state.record_failure(
            UserError::new(&codes::SERVER_AWAY, "anthill.sock: no daemon listens"),
            NOW,
        );
        show("a daemon that is away", &state);
        let file = format!("tests/golden/top/{width}x{height}.txt");
        golden(&Path::new(env!("CARGO_MANIFEST_DIR")).join(file), &shown);
    }
}

#[test]
fn waiting_calls_are_listed_instead_of_their_jobs() {
    let state = known(24);
    let mut answers = answers(&state, ListRows::Nothing);
    answers.paused = vec![paused(2, "refunds", "awaiting_approval", "1 call waits")];
    answers.calls = vec![refund(CallState::Waiting); CALLS_LISTED_MAX];
    answers.calls.push(refund(CallState::InDoubt));
    let needs = attention_items(&answers, &state.call);
    let count = |part: &str| needs.iter().filter(|need| need.text.contains(part)).count();
    let parts = [
        "effect show call_",
        "approval show approval_",
        "approval list",
        "1 call waits",
    ];
    assert_eq!(parts.map(count), [1, CALLS_LISTED_MAX, 1, 0]);
}

#[test]
fn jobs_are_fetched_one_page_at_a_time() {
    let mut state = known(100_000);
    assert_eq!(state.poll_request().rows_max, ROWS_MAX);
    let before = |state: &TopState| match state.visible_list() {
        VisibleList::Jobs { before, .. } => before,
        other => panic!("jobs are shown: {other:?}"),
    };
    state.apply_response(answers(&state, some_jobs(Some(job_id(1)))));
    press(&mut state, "jj");
    assert_eq!((state.selected_row(), before(&state)), (2, None), "the last row");
    press(&mut state, "j");
    assert_eq!(
        (state.selected_row(), before(&state)),
        (0, Some(job_id(1))),
        "the next page"
    );
    press(&mut state, "k");
    state.apply_response(answers(&state, some_jobs(Some(job_id(1)))));
    assert_eq!(
        (state.selected_row(), before(&state)),
        (2, None),
        "the last row of the page before"
    );
}

#[test]
fn a_response_for_a_previous_view_is_ignored() {
    let mut state = known(24);
    let late = answers(&state, some_jobs(None));
    press(&mut state, "f/se\u{7f}");
    assert_eq!(
        state.visible_list(),
        VisibleList::Jobs {
            state: Some(JobStatus::Running),
            search: "s".to_owned(),
            before: None
        }
    );
    state.apply_response(late);
    assert!(state.jobs.is_none(), "they were chosen in another way");
    press(&mut state, "\u{1b}");
    state.apply_response(answers(&state, some_jobs(None)));
    press(&mut state, "\r");
    assert!(matches!(state.visible_list(), VisibleList::Tasks { from: 0, .. }));
    state.apply_response(answers(&state, ListRows::Tasks(None)));
    assert!(
        matches!(state.visible_list(), VisibleList::Jobs { .. }),
        "a job that is gone closes"
    );
}

/// Each silent job was asked once a second, which may cost a daemon a walk over its tasks.
#[tokio::test]
async fn idle_job_is_queried_again_once_stale() {
    let whys = ExplanationCache::default();
    let asked = AtomicUsize::new(0);
    for (after_ms, expected) in [(0, 1), (1000, 1), (IDLE_MS - 1, 1), (IDLE_MS, 2)] {
        let ask = |_: JobId| -> PortFuture<'_, JobExplanation> {
            asked.fetch_add(1, Ordering::SeqCst);
            Box::pin(ready(Ok(of(why()))))
        };
        let told = whys
            .get_or_query(ask, &[job_id(4)], Timestamp(NOW.0 + after_ms))
            .await;
        assert_eq!(
            (told.len(), asked.load(Ordering::SeqCst)),
            (1, expected),
            "{after_ms}"
        );
    }
}

#[test]
fn keys_are_read_as_terminals_send_them() {
    let check = |sent: &str, expected: &[Key]| assert_eq!(parse_keys(sent.as_bytes()), expected, "{sent:?}");
    check("\u{1b}[A\u{1b}OBé", &[Key::Up, Key::Down, Key::Char('é')]);
    check("\u{1b}", &[Key::Escape]);
    check("\u{1b}[1;5Cq\u{1b}[", &[Key::Char('q')]);
    check("\r\u{7f}\u{3}", &[Key::Enter, Key::Backspace, Key::Interrupt]);
    assert!(known(24).handle_key(Key::Interrupt).is_break());
}

#[test]
fn stuck_jobs_are_flagged_and_outages_grouped() {
    let state = known(24);
    let mut answers = answers(&state, some_jobs(None));
    let outage = |number, tries: u32| {
        let detail = format!("AH0305: the provider `cloud` failed {tries} times, last: HTTP 500");
        let mut job = paused(number, "word", "model_error", &detail);
        job.row.provider = Some("cloud".to_owned());
        job.row.tenant = "web".parse().expect("a name");
        job
    };
    answers.paused = vec![outage(6, 5), outage(7, 1), outage(8, 1)];
    let mut silent = why();
    silent["reasons"][0]["kind"] = json!("silent");
    silent["reasons"][0]["text"] = json!("at work: `read`");
    let sea = || job(4, "sea", JobStatus::Running, STUCK_MS / 1000);
    answers.stalled = vec![(sea(), of(why())), (sea(), of(silent))];
    let found = attention_items(&answers, &state.call);
    let told: Vec<&str> = found.iter().map(|need| need.about.as_str()).collect();
    assert_eq!(told[..2], ["word of web and 2 more jobs", "sea"], "{found:?}");
    let [outage, silent] = [0, 1].map(|place| found[place].text.as_str());
    assert!(
        outage.ends_with("and for all `anthill resume provider:cloud`"),
        "{outage}"
    );
    let since = "at work: `read`, since 2027-01-15 07:59:00; ";
    assert!(silent.starts_with(since), "{silent}");
}

#[test]
fn stuck_threshold_matches_the_alert_rule() {
    let rules = include_str!("../../../../../config/prometheus/alerts.yml");
    let limit = format!("anthill_supervisors_still_seconds > {}\n", STUCK_MS / 1000);
    assert!(rules.contains(&limit), "{limit}");
}

#[test]
fn narrow_screen_shows_tenants_and_full_detail() {
    let mut state = known(24);
    let ListRows::Jobs(mut page) = some_jobs(None) else {
        panic!("they are jobs");
    };
    page.whys.clear();
    page.jobs[0].row.detail = Some("a long story ".repeat(30) + "finally");
    page.jobs[1].row.tenant = "web".parse().expect("a name");
    state.apply_response(answers(&state, ListRows::Jobs(page)));
    let shown = screen(&state, 80, 24);
    assert!(shown.contains("> sea              default   running"), "{shown}");
    assert!(shown.contains("  release          web       paused"), "{shown}");
    assert!(shown.contains("finally"), "{shown}");
}

#[test]
fn displayed_costs_never_round_to_zero() {
    let check =
        |usd_micro: u64, expected: &str| assert_eq!(page::format_cost(usd_micro), expected, "{usd_micro}");
    check(0, "$0.000");
    check(1, "$0.001");
    check(21_000, "$0.021");
    check(999_001, "$1.00");
    check(1_234_000, "$1.23");
}
