//! PDF, Office and mail files in jobs: citations name their part of the original, and can be checked against the stored text.

use std::fs;

use anthill_kit::cli::Workplace;
use serde_json::{Value, json};

use crate::cli::workplace;
use crate::served::rig::Served;

mod samples;

const GOAL: &str = "What is the mooring fee?";

/// Writes one document of each format, each with its own answer, and a scan.
fn harbour(place: &Workplace, shape: &str) {
    let pages = [
        "Welcome to the harbour.",
        "The mooring fee for yachts is twelve crowns a night.",
    ];
    place.write("docs/rules.pdf", samples::pdf(&pages));
    place.write("docs/scan.pdf", samples::scanned_pdf());
    let rows = [
        ["Service", "Price"],
        ["Fresh water", "two crowns"],
        ["Mooring fee for barges", "forty crowns"],
    ];
    place.write("docs/2031/prices.xlsx", samples::workbook("Price list", &rows));
    place.write("docs/note.eml", samples::MAIL);
    let job = format!(
        "name = \"fees\"\ngoal = \"{GOAL}\"\nshape = \"{shape}\"\ninputs = [{{ path = \"docs\" }}]\n"
    );
    place.write("job.toml", job + "knowledge = { use = false }\n");
}

fn brief(place: &Workplace, folder: &str) -> Value {
    serde_json::from_str(&place.read(format!("{folder}/brief.json"))).expect("a brief is JSON")
}

#[track_caller]
fn citation<'a>(brief: &'a Value, path: &str) -> &'a Value {
    let mut citations = brief["citations"].as_array().expect("a list").iter();
    let found = citations.find(|citation| citation["path"] == path);
    found.unwrap_or_else(|| panic!("{path} is not cited: {brief}"))
}

/// Checks a citation against the exported text and the job's artifact, and returns it.
#[track_caller]
fn verified(place: &Workplace, folder: &str, path: &str) -> Value {
    let citation = citation(&brief(place, folder), path).clone();
    let name = |field: &str| citation["extracted"][field].as_str().expect("a name");
    let text = place.read(format!("{folder}/{}", name("file")));
    let offset = |field: &str| serde_json::from_value::<usize>(citation[field].clone()).expect("an offset");
    assert_eq!(text[offset("start")..offset("end")], citation["quote"]);
    assert_eq!(
        place.run(["artifact", "show", "fees", name("artifact")]).ok(),
        text
    );
    citation
}

/// Returns the name and version of each of the job's texts.
fn texts(place: &Workplace) -> Value {
    let listed = place.run(["artifact", "list", "fees", "--json"]).json();
    let versions = listed["artifacts"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|row| &row["version"]);
    let texts = versions.filter(|version| version["contract"] == "extracted_text");
    texts
        .map(|version| json!([version["name"], version["version"]]))
        .collect()
}

#[test]
fn citations_give_page_or_cells_and_text_offsets() {
    for shape in ["map_reduce_verify", "single"] {
        let place = workplace();
        harbour(&place, shape);
        let summary = place.run(["run", "job.toml", "--out", "out"]).ok();
        assert_eq!(verified(&place, "out", "rules.pdf")["location"], "page 2");
        let row = verified(&place, "out", "2031/prices.xlsx");
        assert_eq!(
            (&row["location"], &row["header"]),
            (&json!("'Price list'!B4:C4"), &json!("Service | Price"))
        );
        assert!(
            verified(&place, "out", "note.eml")["quote"]
                .to_string()
                .contains("€9")
        );
        let all = json!([
            ["2031/prices.xlsx.txt", 1],
            ["note.eml.txt", 1],
            ["rules.pdf.txt", 1]
        ]);
        assert_eq!(texts(&place), all);
        let page = place.read("out/brief.md");
        for words in [
            "`rules.pdf`, page 2, bytes ",
            " of `extracted/rules.pdf.",
            "Columns: Service \\| Price",
            "'Price list'!B4:C4",
            "`scan.pdf`: scanned",
        ] {
            assert!(page.contains(words), "{words}: {page}");
        }
        assert!(summary.contains("scanned"), "{summary}");
    }
}

#[test]
fn extracted_texts_are_not_inputs_and_survive_reuse() {
    let place = workplace();
    harbour(&place, "map_reduce_verify");
    place.write("docs/extracted/own.1a.txt", "A file of the user.\n");
    place.run(["run", "job.toml", "--out", "docs"]).ok();
    let first = brief(&place, "docs");
    // Only the page number changes.
    let pages = [
        "",
        "Welcome to the harbour.",
        "The mooring fee for yachts is twelve crowns a night.",
    ];
    place.write("docs/rules.pdf", samples::pdf(&pages));
    place.run(["run", "job.toml", "--out", "docs"]).ok();
    let second = brief(&place, "docs");
    assert_eq!(second["sections"], first["sections"]);
    assert!(
        second.to_string().contains("\"extracted/own.1a.txt\""),
        "{second}"
    );
    assert_eq!(second["unused"], first["unused"]);
    assert_eq!(verified(&place, "docs", "rules.pdf")["location"], "page 3");
    verified(&place, "docs", "note.eml");
    place.run(["audit", "verify"]).ok();
}

#[test]
fn extracted_texts_survive_gc_and_are_versioned() {
    let place = workplace();
    harbour(&place, "single");
    place.write(
        "earlier.toml",
        place
            .read("job.toml")
            .replace("fees", "earlier")
            .replace("What", "How high"),
    );
    place.run(["run", "earlier.toml"]).ok();
    let paused = place.run(["run", "job.toml", "--out", "out", "--budget", "steps=1"]);
    assert_eq!(paused.exit(), Some(3), "{}", paused.stderr());
    // The earlier job had the same texts.
    place.write("keep.toml", "[serve.keep]\njobs = \"1ms\"\n");
    place.run(["gc", "--config", "keep.toml"]).ok();
    place.run(["job", "show", "earlier"]).refused(6, "AH0401");
    place.write(
        "docs/rules.pdf",
        samples::pdf(&["The mooring fee for yachts is now twenty crowns."]),
    );
    place.run(["job", "resume", "fees", "--budget", "steps=50"]).ok();
    assert_eq!(verified(&place, "out", "rules.pdf")["location"], "page 1");
    verified(&place, "out", "note.eml");
    assert_eq!(texts(&place)[3], json!(["rules.pdf.txt", 2]));
}

#[test]
fn unreadable_file_is_reported_with_the_cause() {
    let place = workplace();
    harbour(&place, "single");
    fs::remove_dir_all(place.path("docs")).expect("the documents can be removed");
    place.write("docs/logo.bin", [0, 1, 2, 3]);
    place.write("docs/scan.pdf", samples::scanned_pdf());
    place.write(
        "docs/torn.xlsx",
        &samples::workbook("Prices", &[["Rope", "Tar"]])[..200],
    );
    let error = place.run(["run", "job.toml"]).refused(2, "AH0106");
    let doctor = place.run(["doctor", "--input", "docs"]).stdout();
    assert!(
        error.contains("`scan.pdf` (scanned") && error.contains("`torn.xlsx` (damaged"),
        "{error}"
    );
    assert!(
        doctor.contains("scan.pdf  scanned") && doctor.contains("torn.xlsx  damaged"),
        "{doctor}"
    );
}

#[test]
fn remote_daemon_receives_originals_and_serves_extracted_texts() {
    let served = Served::start("");
    let client = workplace()
        .with_variable("ANTHILL_SERVER", &format!("http://{}", served.http))
        .with_variable("ANTHILL_KEY", &served.key("ci", "developer", "default"));
    harbour(&client, "map_reduce_verify");
    client.run(["run", "job.toml", "--out", "out"]).ok();
    assert_eq!(verified(&client, "out", "rules.pdf")["location"], "page 2");
    assert_eq!(
        brief(&client, "out")["skipped"],
        json!([{ "path": "scan.pdf", "reason": "scanned" }])
    );
    let before = texts(&client);
    assert_eq!(texts(&served.again().place), before);
}

#[test]
fn a_program_receives_the_decoded_text_of_a_mail() {
    let place = workplace();
    place.write("docs/note.eml", samples::MAIL);
    place.write("mail/bundle.toml", "name = \"mail\"\n");
    let role = "---\nanthill:\n  input: item\n  output: text\n  run: { program: [cat], speaks: text }\n---\nCopies.\n";
    place.write("mail/roles/copier.md", role);
    let plan = "[[nodes]]\nid = \"files\"\nkind = \"list\"\n\
                [[nodes]]\nid = \"copy\"\nkind = \"map\"\nrole = \"copier\"\nover = \"files\"\ndeps = [\"files\"]\n\
                [[nodes]]\nid = \"all\"\nkind = \"join\"\ndeps = [\"copy\"]\n";
    place.write("mail/plans/default.toml", plan);
    place.write(
        "job.toml",
        "name = \"fees\"\ngoal = \"Copy.\"\nbundle = \"mail\"\ninputs = [{ path = \"docs\" }]\n",
    );
    place.run(["run", "job.toml", "--out", "out"]).ok();
    let copied = place.run(["artifact", "show", "fees", "text"]).ok();
    for words in ["Subject: Winter berths", "master@harbour.example", "is €9 a week"] {
        assert!(copied.contains(words), "{words}: {copied}");
    }
}

#[test]
fn unread_pages_are_listed_but_never_cited() {
    let place = workplace();
    place.write(
        "docs/lease.pdf",
        samples::partly_scanned_pdf("The lease runs for two years.", 5),
    );
    let goal = "Which content of a page was scanned without text?";
    place
        .run(["run", "--input", "docs", "--goal", goal, "--out", "out"])
        .ok();
    let brief = brief(&place, "out");
    let unread = json!({ "path": "lease.pdf (page 2, page 3, page 4 and 2 more)", "reason": "scanned" });
    let skipped = brief["skipped"].as_array().expect("a list");
    assert!(skipped.contains(&unread), "{skipped:?}");
    assert_eq!(brief["citations"], json!([]));
}
