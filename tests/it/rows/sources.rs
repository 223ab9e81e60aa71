//! Tests that a run says what it read, skips empty rows, and returns its input unchanged.

use std::io::{Cursor, Read as _};

use anthill_kit::model_server::Protocol;
use anthill_kit::served::Served;
use rust_xlsxwriter::{Format, Workbook, XlsxError};

use super::*;

const RUN_XLSX: &str = "run label.md --rows t.xlsx --model fake/m";
const OUTPUT: &str = "anthill-out/label/label.xlsx";

fn part(team: &Team, file: &str, name: &str) -> String {
    let bytes = std::fs::read(team.place.path(file)).expect("a file");
    let mut archive = zip::ZipArchive::new(Cursor::new(bytes)).expect("a workbook");
    let mut text = String::new();
    archive
        .by_name(name)
        .expect("the part")
        .read_to_string(&mut text)
        .expect("text");
    text
}

/// Returns a team whose workbook has a title, a date, a link, a hidden row, a total and a second sheet.
fn tickets() -> Result<Team, XlsxError> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet().set_name("Tickets")?;
    sheet.write(0, 0, "Tickets of March")?;
    sheet.write_row(2, 0, ["text", "due", "hours"])?;
    sheet.write_column(3, 0, ["first", "third", "third", "Total"])?;
    sheet.write_with_format(3, 1, 45_019, &Format::new().set_num_format_index(14))?;
    sheet.write_url(4, 1, "https://example.com/2")?;
    sheet.write_column(3, 2, [1, 2, 3, 6])?;
    sheet.set_row_hidden(4)?;
    workbook.add_worksheet().set_name("Months")?.write_row_matrix(
        0,
        0,
        [["month", "count"], ["March", "3"]],
    )?;
    let team = table("", echo);
    team.place.write("t.xlsx", workbook.save_to_buffer()?);
    Ok(team)
}

#[test]
fn answers_are_added_to_the_users_workbook() -> Result<(), XlsxError> {
    let team = tickets()?;
    let plan = run(&team, &RUN_XLSX.replace("run", "plan")).stderr();
    assert!(
        plan.contains("row 4 (row 7 of the sheet)")
            && plan.contains("`--skip-rows 4`")
            && plan.contains("`--skip-rows hidden`"),
        "{plan}"
    );
    let summary = run(&team, &format!("{RUN_XLSX} --skip-rows last --skip-rows hidden")).ok();
    let read = "2 rows, sheet `Tickets`, header in row 2 (from row 3 of the sheet); left out 1 title row, 2 excluded rows, 1 empty row, the sheet `Months`";
    assert!(summary.contains(read), "{summary}");
    let sheet = part(&team, OUTPUT, "xl/worksheets/sheet1.xml");
    assert!(
        sheet.contains(r#"<c r="D6" t="inlineStr"><is><t xml:space="preserve">third<"#),
        "{sheet}"
    );
    assert!(sheet.contains("<hyperlink ") && !sheet.contains(r#""D5""#));
    for name in ["xl/styles.xml", "xl/worksheets/sheet2.xml"] {
        assert_eq!(part(&team, OUTPUT, name), part(&team, "t.xlsx", name));
    }
    assert_eq!(
        run(&team, &format!("job correct label {OUTPUT} --reviewed --json")).json()["good"],
        2
    );
    assert!(run(&team, "job fork label").ok().contains(read));
    run(&team, "audit verify").ok();
    Ok(())
}

#[test]
fn a_sample_keeps_the_format_of_local_dates() -> Result<(), XlsxError> {
    let team = tickets()?;
    run(&team, &format!("{RUN_XLSX} --sample 1")).ok();
    let styles = part(&team, "anthill-out/label/label.sample.xlsx", "xl/styles.xml");
    assert!(styles.contains(r#"<xf numFmtId="14""#) && !styles.contains("mm-dd-yy"));
    Ok(())
}

#[test]
fn a_role_without_columns_must_choose_between_tables() -> Result<(), XlsxError> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.write(0, 0, "Tickets")?;
    sheet.write_row_matrix(
        1,
        0,
        [
            ["name", "topic", "text"],
            ["Ann", "Bill", "Twice."],
            ["Bo", "Brakes", "Loud."],
        ],
    )?;
    let sheet = workbook.add_worksheet();
    sheet
        .write_row(0, 0, ["month", "count"])?
        .write_row(1, 0, [1, 2])?;
    let team = table("", |call| call.says(r#"{"label": "a"}"#));
    team.place.write("t.xlsx", workbook.save_to_buffer()?);
    team.place.write("label.md", ROLE.replace("{{ text }}", "it"));
    let refused = run(&team, RUN_XLSX);
    assert!(refused.exit() == Some(2) && refused.stderr().contains("`--sheet`"));
    assert_eq!(calls(&team, &format!("{RUN_XLSX} --sheet Sheet1 --header 2")), 2);
    assert!(
        run(&team, &format!("{RUN_XLSX} --sheet Sheet2"))
            .ok()
            .contains("label-2")
    );
    Ok(())
}

#[test]
fn a_merged_header_names_its_other_column() {
    let team = table("text,,orders\n1,Northwind,95\n2,Harbour,53\n", echo);
    assert!(run(&team, RUN).ok().contains("`{{ column 2 }}`"));
}

#[test]
fn a_table_without_a_header_runs_whole() {
    let team = table("1,Jo\n2,Al\n", |call| {
        call.says(json!({ "label": call.user().contains("Jo").to_string() }).to_string())
    });
    team.place.write("label.md", ROLE.replace("text", "column 2"));
    assert!(run(&team, RUN).stderr().contains("`--header none`"));
    run(&team, &format!("{RUN} --header none")).ok();
    assert_eq!(
        output(&team),
        "column 1,column 2,label,status,error\n1,Jo,true,succeeded,\n2,Al,false,succeeded,\n"
    );
}

#[test]
fn only_formulas_are_escaped_and_the_summary_counts_them() {
    let row = "a,-5%,+1 202 555 0100,@shop";
    let team = table(&format!("text,b,c,d,e\n{row},=A1\n"), echo);
    assert!(run(&team, RUN).ok().contains("escaped  1 cell "));
    assert!(output(&team).ends_with(&format!("\n{row},'=A1,a,succeeded,\n")));
}

#[test]
fn empty_rows_are_skipped_and_counted() {
    // The larger table has a batch of only empty rows.
    for (rows, empty) in [(30, 20), (1030, 1020)] {
        let lines = (1..=rows).map(|row| match row {
            _ if row <= empty => format!("{row}, \n"),
            _ if row == rows => format!("{row},bad\n"),
            _ => format!("{row},t{row}\n"),
        });
        let team = table(&format!("id,text\n{}", lines.collect::<String>()), echo);
        let partial = run(&team, RUN);
        assert!(
            partial.stdout().contains("9 succeeded, 1 failed, ")
                && partial.stdout().contains("20 skipped as empty"),
            "{}",
            partial.stdout()
        );
        assert!(partial.stderr().contains(&format!("1 of {rows} rows failed")));
        assert_eq!(calls(&team, "job resume label --model fake/big"), 1);
        assert_eq!(output(&team).matches(", ,,skipped,\n").count(), empty);
        assert!(
            team.model
                .calls()
                .iter()
                .all(|call| !cell(call).trim().is_empty())
        );
    }
    let team = table("id,text\n1,\n", echo);
    assert!(run(&team, RUN).ok().contains("are empty in every row"));
}

#[test]
fn skipped_rows_do_not_hide_that_the_first_rows_fail() {
    let team = table(&numbered(60, |_| true).replace(",bad1\n", ",\n"), echo);
    assert!(run(&team, RUN).stderr().contains("the first 10 rows all failed"));
}

#[test]
fn a_daemon_returns_the_workbook_to_its_tenant() -> Result<(), XlsxError> {
    let Team { model, place } = tickets()?;
    place.write("label/label.md", ROLE);
    let config = model.config(Protocol::Openai, "[serve.bundles]\nlabel = \"label\"\n");
    let served = Served::start_in(place, &config);
    let place = crate::cli::workplace()
        .with_variable("ANTHILL_KEY", &served.key("web", "developer", "web"))
        .with_variable("ANTHILL_SERVER", &served.http);
    place.write("label.md", ROLE);
    place.write(
        "t.xlsx",
        std::fs::read(served.place.path("t.xlsx")).expect("a file"),
    );
    place.run(RUN_XLSX.split(' ').chain(["--skip-rows", "last"])).ok();
    let sheet = part(&Team { model, place }, OUTPUT, "xl/worksheets/sheet1.xml");
    assert!(sheet.contains("<hyperlink ") && sheet.contains(r#""D6""#) && !sheet.contains(r#""D7""#));
    Ok(())
}

#[test]
fn redirected_output_keeps_its_bytes() -> Result<(), XlsxError> {
    let team = tickets()?;
    run(&team, RUN_XLSX).ok();
    crate::manual::follow(
        &team.place,
        "anthill job rows label --config anthill.toml > copy.xlsx",
    );
    let [copy, written] =
        ["copy.xlsx", OUTPUT].map(|file| std::fs::read(team.place.path(file)).expect("a file"));
    assert!(copy == written);
    Ok(())
}

#[test]
fn equal_rows_share_a_correction_and_a_skipped_row_takes_none() {
    let team = table("id,text\n1,bike\n2,bike\n3,bike\n4,\n", echo);
    run(&team, RUN).ok();
    team.place
        .write("fixed.csv", "id,label\n1,bike\n2,other\n3,bike\n4,other\n");
    let warnings = run(&team, "job correct label fixed.csv --key id --reviewed").stderr();
    assert!(
        warnings.contains("2 other rows") && warnings.contains("1 answer ignored"),
        "{warnings}"
    );
    assert_eq!(calls(&team, RUN), 0);
    assert_eq!(output(&team).matches("bike,other").count(), 3);
}

#[test]
fn a_job_file_may_give_the_header_as_a_number() {
    let team = table("May\ntext\na\n", echo);
    team.place.write(
        "job.toml",
        "name = 'label'\nbundle = 'label.md'\nmodel = 'fake/m'\nrows = { path = 't.csv', header = 2 }",
    );
    assert_eq!(calls(&team, "run job.toml"), 1);
}
