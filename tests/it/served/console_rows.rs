//! Tests of the console's page for a table: its filters, its paging and its corrections.

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol};
use serde_json::json;

use super::rig::{Reply, Served};

const ROLE: &str =
    "---\nanthill: {fields: {team: [cards, other], urgent: boolean, days: number}}\n---\nRate {{ text }}.";

/// A daemon that has run a table, and a console session.
struct Console {
    model: ModelServer,
    served: Served,
    cookie: String,
    job_id: String,
}

impl Console {
    /// Runs these rows. Those with `garbled` fail.
    fn start(rows: &str) -> Self {
        Self::with_role(ROLE, rows)
    }

    fn with_role(role: &str, rows: &str) -> Self {
        let model = ModelServer::start(|call| {
            if call.user().contains("garbled") {
                return call.says("I cannot.");
            }
            call.says(json!({ "team": "other", "urgent": false, "days": 1 }).to_string())
        });
        let place = Workplace::default();
        place.write("b/bundle.toml", "name = 'b'");
        place.write("b/roles/rate.md", role);
        place.write("t.csv", format!("text,known\n{rows}"));
        let served = Served::start_in(place, &model.config(Protocol::Openai, "[serve.bundles]\nb = 'b'"));
        let (_, port) = served.http.rsplit_once(':').expect("a port");
        let form = format!("csrf=a&key={}", served.admin_key);
        let reply = Reply::of(
            &served.http,
            ("POST", "/console/sign-in"),
            (&format!("Cookie: anthill_form_{port}=a\r\n"), &form),
        );
        let mut console = Self {
            cookie: format!(
                "Cookie: {}\r\n",
                header(&reply, "set-cookie").split(';').next().expect("a value")
            ),
            model,
            served,
            job_id: String::new(),
        };
        console.run();
        let mut jobs = console.served.place.run(["job", "list", "--json"]).json();
        let jobs = jobs["jobs"].take();
        jobs[0]["job_id"]
            .as_str()
            .expect("an id")
            .clone_into(&mut console.job_id);
        console
    }

    /// Runs the table, and returns its output.
    fn run(&self) -> String {
        let line = "run b --rows t.csv --expected team=known --out out --model fake/m";
        let finished = self.served.place.run(line.split(' '));
        assert!(matches!(finished.exit(), Some(0 | 3)), "{}", finished.stderr());
        self.served.place.read("out/b.csv")
    }

    fn page(&self, query: &str) -> String {
        let path = format!("/console/jobs/{}/result?{query}", self.job_id);
        Reply::of(&self.served.http, ("GET", &path), (&self.cookie, "")).text()
    }

    fn correct(&self, fields: &str) -> Reply {
        self.post("correct", fields)
    }

    fn post(&self, action: &str, fields: &str) -> Reply {
        let page = self.page("row=0-0");
        let (_, rest) = page.split_once("name=\"csrf\" value=\"").expect("a form");
        let (csrf, _) = rest.split_once('"').expect("a token");
        let form = format!("csrf={csrf}&back=result%3Frow%3D0-0&row=0-0&{fields}");
        let path = format!("/console/jobs/{}/{action}", self.job_id);
        Reply::of(&self.served.http, ("POST", &path), (&self.cookie, &form))
    }
}

fn header<'a>(reply: &'a Reply, wanted: &str) -> &'a str {
    let found = reply.headers.iter().find(|(name, _)| name == wanted);
    &found.unwrap_or_else(|| panic!("no {wanted}: {}", reply.text())).1
}

#[test]
fn filters_and_pages_reach_every_batch() {
    let console =
        Console::start(&("Hello,other\n".repeat(1000) + "<b>PIN</b>,cards\ngarbled,\nHello,other\n"));
    let count = |query: &str| console.page(query).matches(">Edit</a>").count();
    assert_eq!(
        ["", "from=0-950", "only=failed", "only=wrong"].map(count),
        [100, 53, 1, 1]
    );
    assert!(console.page("").contains("result?from=0-100"));
    assert!(console.page("only=failed").contains("class=\"flagged\""));
    assert!(console.page("only=wrong").contains("&lt;b&gt;PIN"));
}

#[test]
fn later_run_keeps_corrected_cells() {
    let console = Console::start("My PIN is blocked.,cards\nMy PIN is blocked.,cards\nHello.,other\n");
    for (fields, message) in [
        ("field0=sales", "expected one of cards, other"),
        ("field1=maybe", "expected one of true, false"),
        ("field2=soon", "expected a number"),
        ("field0=other&field1=false&field2=1", "change at least one"),
    ] {
        assert!(console.correct(fields).text().contains(message), "{fields}");
    }
    let is_corrected = || console.page("row=0-0").contains(">corrected<");
    console.correct("field0=cards&field1=false&field2=1");
    assert!(is_corrected());
    console.correct("field0=other&field1=false&field2=1");
    assert!(!is_corrected());
    console.correct("field0=cards&field1=false&field2=1");
    let page = console.page("row=0-0");
    assert!(
        page.contains("value=\"cards\" selected") && page.contains(">corrected<"),
        "{page}"
    );
    assert_eq!(console.correct("field0=cards&field1=true&field2=2.5").status, 303);
    let calls = console.model.calls().len();
    let output = console.run();
    assert!(
        output
            .matches("blocked.,cards,cards,true,2.5,true,succeeded")
            .count()
            == 2,
        "{output}"
    );
    assert_eq!(console.model.calls().len(), calls);
}

#[test]
fn an_answer_that_the_role_cannot_give_is_rejected_on_every_route() {
    let console = Console::start("My PIN is blocked.,crads\n");
    let Console { served, job_id, .. } = &console;
    let place = &served.place;
    let verdict = |answer| place.run(["job", "verdict", job_id, "row 1", "bad", "--answer", answer]);
    let told = verdict("crads").refused(2, "AH0607");
    assert!(told.contains("did you mean `cards`?"), "{told}");

    let body = json!({ "rating": "bad", "answer": r#"team = "sales""# });
    let reply = served.admin(("POST", &format!("/v1/jobs/{job_id}/verdict")), Some(&body));
    assert_eq!(reply.json()["code"], "AH0607");
    let page = console.post("verdict", "rating=bad&answer=sales").text();
    assert!(page.contains("expected one of cards, other"), "{page}");
    let teach = "run b --rows t.csv --expected team=known --teach --fresh --out out --model fake/m";
    let told = place.run(teach.split(' ')).stderr();
    assert!(told.contains("failed for 1 row; the first, `row 1`"), "{told}");

    let lessons = || place.run(["knowledge", "list", "--json"]).ok();
    assert!(!lessons().contains("Right answer"), "{}", lessons());
    verdict("Cards").ok();
    assert!(lessons().contains("Right answer for a similar task: Cards"));
}

#[test]
fn later_run_keeps_answers_as_people_spell_them() {
    let console = Console::start("My PIN is blocked.,cards\nHello.,other\n");
    let place = &console.served.place;
    place
        .run([
            "job",
            "verdict",
            "b",
            "row 1",
            "bad",
            "--answer",
            "Cards",
            "--comment",
            "It has a PIN.",
        ])
        .ok();
    place.write("fixed.csv", "text,team,urgent,days\nHello.,other,yes,1\n");
    place.run(["job", "correct", "b", "fixed.csv"]).ok();
    let calls = console.model.calls().len();
    let output = console.run();
    assert!(
        output.contains("blocked.,cards,cards,false,1,") && output.contains("Hello.,other,other,true,1,"),
        "{output}"
    );
    assert_eq!(console.model.calls().len(), calls);
}

#[test]
fn the_form_starts_from_a_verdict_however_it_is_spelled() {
    let console = Console::start("My PIN is blocked.,cards\n");
    let form = |answer| {
        let verdict = ["job", "verdict", "b", "row 1", "bad", "--answer", answer];
        console.served.place.run(verdict).ok();
        console.page("row=0-0")
    };
    for (answer, selected) in [
        ("Cards", "cards"),
        (r#"{"team": "CARDS"}"#, "cards"),
        (r#"urgent = "yes""#, "true"),
        ("team: cards (lost), urgent: yes (locked out)", "other"),
        ("It is about cards.", "other"),
    ] {
        let page = form(answer);
        assert!(
            page.contains(&format!("value=\"{selected}\" selected")),
            "{answer}: {page}"
        );
    }
    assert!(
        console
            .page("row=0-0")
            .contains("replaces the earlier answer: It is about cards.")
    );
}

#[test]
fn a_field_can_be_corrected_to_null() {
    let role = ROLE.replace("boolean", "{type: [boolean, 'null']}");
    let console = Console::with_role(&role, "My PIN is blocked.,cards\n");
    let answer = r#"{"team": "cards", "urgent": null}"#;
    let verdict = ["job", "verdict", "b", "row 1", "bad", "--answer", answer];
    console.served.place.run(verdict).ok();
    let page = console.page("row=0-0");
    assert!(
        page.contains("name=\"field1\"><option value=\"\" selected"),
        "{page}"
    );
    let output = console.run();
    assert!(output.contains("blocked.,cards,cards,,1,"), "{output}");
}

#[test]
fn teach_rates_the_rows_after_a_rejected_one() {
    let console = Console::start("My PIN is blocked.,crads\nI lost my wallet.,cards\n");
    let place = &console.served.place;
    let teach = "run b --rows t.csv --expected team=known --teach --fresh --out taught --model fake/m";
    assert_eq!(place.run(teach.split(' ')).exit(), Some(2));
    assert!(place.read("taught/b.csv").contains("I lost my wallet."));
    let lessons = place.run(["knowledge", "list", "--json"]).ok();
    assert!(
        lessons.contains("Right answer") && !lessons.contains("crads"),
        "{lessons}"
    );
}
