//! Table rows with their headers.

use anthill_kit::cli::Workplace;
use serde_json::{Value, json};

use crate::cli::workplace;

const JOB: &str = "name = \"hives\"\ngoal = \"Who is the keeper of the Heath hive?\"\n\
                   shape = \"map_reduce_verify\"\ninputs = [{ path = \"docs\" }]\n";

fn citations(place: &Workplace) -> Vec<Value> {
    let brief: Value = serde_json::from_str(&place.read("out/brief.json")).expect("a brief is JSON");
    brief["citations"].as_array().expect("a list").clone()
}

#[test]
fn a_row_answers_a_question_about_one_of_its_columns() {
    for (path, text, row) in [
        (
            "hives.csv",
            "\u{feff}Hives of 2031;;\r\n\r\nhive;kg;keeper\r\nMoor;9,5;Jo Lind\r\nHeath;;\"Ida\r\nBerg\"\r\n",
            "Heath;;\"Ida\r\nBerg",
        ),
        (
            "hives.md",
            "| Hive | Kg | Keeper |\n|---|---|---|\n| Moor | 9.5 | Jo Lind |\n| Heath | | Ida Berg |\n",
            "Heath | | Ida Berg",
        ),
        (
            "hives.html",
            "<table><tr><th>Hive<th>Kg<th>Keeper<tr><td>Moor<td>9.5<td>Jo Lind<tr><td colspan=2>Heath<td>Ida Berg</table>",
            "Heath<td>Ida Berg",
        ),
    ] {
        let place = workplace();
        place.write(format!("docs/{path}"), text);
        place.write("job.toml", JOB);
        place.run(["run", "job.toml", "--out", "out"]).ok();
        let first = &citations(&place)[0];
        assert_eq!(first["quote"], row, "{path}");
        assert_eq!(first["start"], json!(text.find(row)), "{path}");
        let brief = place.read("out/brief.md").to_lowercase();
        assert!(brief.contains("keeper: ida berg"), "{brief}");
    }
}

#[test]
fn a_text_filter_gets_the_header_with_each_chunk() {
    let place = workplace();
    let rows = "Moor,Jo Lind\n".repeat(110);
    let plan = "nodes = [\n{ id = \"all\", kind = \"list\" },\n\
                { id = \"top\", kind = \"map\", role = \"top\", deps = [\"all\"], over = \"all\" },\n\
                { id = \"join\", kind = \"reduce\", role = \"join\", deps = [\"top\"] },\n]\n";
    let role = |input: &str, program: &str| {
        format!(
            "---\nanthill:\n  input: {input}\n  output: text\n  run: {{program: {program}, speaks: text}}\n---\n"
        )
    };
    place.write("docs/hives.csv", format!("hive,keeper\n{rows}"));
    place.write("top/bundle.toml", "name = \"top\"\n");
    place.write("top/plans/default.toml", plan);
    place.write("top/roles/top.md", role("item", "[sed, -n, '1,2p']"));
    place.write("top/roles/join.md", role("outputs", "[cat]"));
    place.write(
        "job.toml",
        "name = \"top\"\ngoal = \"List.\"\nbundle = \"top\"\ninputs = [{ path = \"docs\" }]\nwork = { chunk_bytes = 1024 }\n",
    );
    place.run(["run", "job.toml", "--out", "out"]).ok();
    assert_eq!(
        place.read("out/top.md"),
        "hive | keeper\nMoor | Jo Lind\n".repeat(2)
    );
}

#[test]
fn later_chunks_have_headers_and_row_quotes_ignore_case() {
    let place = workplace();
    let rows = "Moor,Jo Lind\n".repeat(110);
    place.write("docs/hives.csv", format!("hive,keeper\n{rows}Heath,Ida Berg\n"));
    place.write("job.toml", format!("{JOB}work = {{ chunk_bytes = 1024 }}\n"));
    let claims = json!({ "claims": [{ "text": "Ida Berg keeps the Heath hive.", "quotes": [{ "quote": "heath | Ida Berg" }] }] });
    let quoting =
        format!("[[rules]]\nwhen = {{ matter = \"read\", prompt = \"Heath | Ida\" }}\ntext = '{claims}'\n");
    place.write("script.toml", quoting + "[[rules]]\nextract = true\n");
    place
        .run([
            "run",
            "job.toml",
            "--out",
            "out",
            "--model",
            "scripted/script.toml",
        ])
        .ok();
    assert!(
        citations(&place)
            .iter()
            .any(|cited| cited["quote"] == "Heath,Ida Berg")
    );

    let shown = place.run(["job", "show", "hives", "--json"]).json();
    let tasks = shown["tasks"].as_array().expect("a list");
    let readers: Vec<&Value> = tasks.iter().filter(|task| task["node"] == "read").collect();
    assert_eq!(readers.len(), 2);
    for reader in readers {
        let task = reader["task_id"].as_str().expect("an ID");
        let transcript = place.run(["job", "transcript", "hives", task]).ok();
        assert!(
            transcript.contains("[table header: hive | keeper]"),
            "{transcript}"
        );
    }
}
