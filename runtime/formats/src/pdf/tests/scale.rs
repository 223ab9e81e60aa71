//! Measures how the time and memory of `anthill run` grow with the pages of a PDF. Needs `cargo build` and GNU time.

use std::fs;
use std::process::Command;

use super::{pdf, placed};

const JOB: &str = r#"name = "pages"
goal = "What is the notice period of the freight contract?"
shape = "map_reduce_verify"
inputs = [{ path = "docs" }]
"#;

/// Returns the wall seconds, CPU seconds and peak MiB of the largest process, for pages of 40 lines.
fn run(pages: u32) -> [f64; 3] {
    let line = |page: u32, line: u32| {
        let text = format!(
            "Clause {page}.{line} states that the warehouse keeps its goods dry and is inspected weekly."
        );
        placed(&[(60, 780 - 14 * line, &text)])
    };
    let mut contents: Vec<String> = (1..pages)
        .map(|page| (0..40).map(|it| line(page, it)).collect())
        .collect();
    contents.push(placed(&[(
        60,
        780,
        "The notice period of the freight contract is ninety days.",
    )]));
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    fs::create_dir(path("docs")).expect("a folder");
    fs::write(
        path("docs/a.pdf"),
        pdf(&contents.iter().map(String::as_str).collect::<Vec<_>>()),
    )
    .expect("a file");
    fs::write(path("job.toml"), JOB).expect("a file");
    let this = std::env::current_exe().expect("the test program");
    let status = Command::new("/usr/bin/time")
        .args(["-f", "%e %U %S %M", "-o", "usage"])
        .arg(this.with_file_name("../anthill"))
        .args(["run", "job.toml", "--out", "out", "-q"])
        .current_dir(&folder)
        .status();
    assert!(status.expect("GNU time").success());
    let brief = fs::read_to_string(path("out/brief.md")).expect("a brief");
    assert!(
        brief.contains("ninety days") && brief.contains(&format!("page {pages}")),
        "{brief}"
    );
    let usage = fs::read_to_string(path("usage")).expect("the usage");
    let usage: Vec<f64> = usage
        .split_whitespace()
        .map(|it| it.parse().expect("a number"))
        .collect();
    [usage[0], usage[1] + usage[2], usage[3] / 1024.0]
}

#[test]
#[ignore = "a measurement, not a check"]
fn ten_times_the_pages() {
    for (name, (few, many)) in ["wall s", "CPU s", "peak MiB"]
        .iter()
        .zip(run(200).into_iter().zip(run(2000)))
    {
        eprintln!(
            "{name}: {few:.1} for 200 pages, {many:.1} for 2,000; ratio {:.2}",
            many / few
        );
    }
}
