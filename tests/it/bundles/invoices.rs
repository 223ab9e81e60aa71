//! Tests of `examples/invoices`, which learns from its check which reading strategy suits each letterhead.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anthill_kit::cli::Workplace;
use anthill_kit::extent::endurance;
use anthill_kit::model_server::{ModelServer, Protocol};
use serde_json::{Value, json};

use super::gain;
use super::programs::workplace;

/// Invoices in a folder.
const INVOICES: u32 = 48;

/// Pairs of folders, usually, in full and where there is time.
const PAIRS: [usize; 3] = [1, 5, 20];

fn example() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/invoices")
}

/// Has the example's generator write invoices into a folder of the workplace.
pub(crate) fn generate(place: &Workplace, seed: usize, folder: &str) {
    let written = Command::new("sh")
        .arg(example().join("generate.sh"))
        .args([seed.to_string(), INVOICES.to_string()])
        .arg(place.path(folder))
        .output()
        .expect("a shell");
    let told = String::from_utf8_lossy(&written.stderr);
    assert!(written.status.success(), "{told}");
}

/// The files of a folder with what they hold, by name.
fn files(folder: &Path) -> Vec<(String, String)> {
    let entries = fs::read_dir(folder).expect("the folder is there");
    let mut files: Vec<(String, String)> = entries
        .map(|entry| {
            let entry = entry.expect("an entry");
            let text = fs::read_to_string(entry.path()).expect("an invoice is text");
            (entry.file_name().to_string_lossy().into_owned(), text)
        })
        .collect();
    files.sort_unstable();
    files
}

fn summary(place: &Workplace, job: &str) -> Value {
    let text = place.read(format!("anthill-out/{job}/{job}.json"));
    serde_json::from_str(&text).expect("the summary is JSON")
}

/// Carries out a job of the example, and answers what it has made.
fn carry_out(place: &Workplace, name: &str) -> Value {
    let job = example().join(format!("{name}.toml")).display().to_string();
    place.run(["run", &job, "--quiet"]).ok();
    summary(place, &format!("invoices-{name}"))
}

/// The share of a folder's invoices that a job has read.
pub(crate) fn share(place: &Workplace, job: &str, folder: &str, more: &str) -> f64 {
    let bundle = example();
    let spec = format!(
        "name = \"{job}\"\ngoal = \"What do we owe?\"\nbundle = \"{}\"\n[[inputs]]\npath = \"{folder}\"\n{more}",
        bundle.display()
    );
    place.write("job.toml", spec);
    place.run(["run", "job.toml", "--quiet"]).ok();
    let read = summary(place, job)["read"].as_f64().expect("a number");
    read / f64::from(INVOICES)
}

#[test]
fn example_folders_match_the_generator() {
    let place = workplace();
    for (seed, folder) in [(1, "first"), (2, "second")] {
        generate(&place, seed, folder);
        let kept = files(&example().join("invoices").join(folder));
        assert_eq!(kept, files(&place.path(folder)), "seed {seed}");
    }
}

/// Every invoice ends with its total, so that the sums can be told without reading any layout.
#[test]
fn example_totals_read_invoices_and_lists_the_rest() {
    let place = workplace();
    let read = ["first", "second"].map(|name| {
        let summary = carry_out(&place, name);
        let list = |key: &str| summary[key].as_array().expect("a list").clone();
        let left_out = list("unread");
        let left_out: BTreeSet<&str> = left_out
            .iter()
            .filter_map(|one| one["document"].as_str())
            .collect();
        let files = files(&example().join("invoices").join(name));
        let totals: Vec<u64> = files
            .iter()
            .filter(|(name, _)| !left_out.contains(name.as_str()))
            .map(|(_, text)| {
                let total = text.lines().last().expect("a total");
                let digits: String = total.chars().filter(char::is_ascii_digit).collect();
                digits.parse().expect("an amount")
            })
            .collect();
        assert_eq!(summary["read"], totals.len());
        for group in ["all", "suppliers"] {
            let sums = list(group);
            let sum: u64 = sums.iter().filter_map(|sum| sum["total"].as_u64()).sum();
            assert_eq!(sum, totals.iter().sum::<u64>(), "{group} of {name}: {sums:?}");
        }
        totals.len()
    });
    assert!(
        read[1] > 2 * read[0],
        "invoices that the first and the second job have read: {read:?}"
    );
}

#[test]
fn learning_transfers_to_another_folder() {
    let shares: Vec<(f64, f64)> = (1..=endurance(PAIRS))
        .map(|pair| {
            let place = workplace();
            generate(&place, 2 * pair + 1, "one");
            generate(&place, 2 * pair + 2, "two");
            share(&place, "first", "one", "");
            let with = share(&place, "second", "two", "");
            let without = share(&place, "without", "two", "[knowledge]\nuse = false\n");
            (with, without)
        })
        .collect();
    // In 20 pairs it was 0.42 to 0.69.
    assert!(
        gain("read", &shares) > 0.25,
        "read with lessons and without: {shares:?}"
    );
}

/// It mends a total that is not the sum once it is told so.
#[test]
fn totals_read_by_a_model_are_also_checked() {
    let server = ModelServer::start(|call| {
        let is_told = call.user().contains("is not `net` and `vat`");
        let read = json!({
            "document": "nails.txt", "supplier": "Nail & Son", "number": "7", "date": "2025-01-31", "currency": "EUR",
            "lines": [{ "item": "Nail", "quantity": 3, "price": 150, "amount": 450 }],
            "net": 450, "vat_percent": 20, "vat": 90, "total": if is_told { 540 } else { 450 },
        });
        call.says(read.to_string())
    });
    let place = workplace();
    server.configure(&place, Protocol::Openai, "");
    let invoice = "Nail & Son\nInvoice 7 of 2025-01-31\n\n3 nails at 1.50 EUR make 4.50\n\
                   Net 4.50\nVAT 20 % 0.90\nTotal 5.40\n";
    place.write("post/nails.txt", invoice);
    let job = example().join("model.toml").display().to_string();
    let run = ["run", &job, "--input", "post", "--quiet"];
    let model = ["--config", "anthill.toml", "--model", "fake/m"];
    place.run(run.iter().chain(&model)).ok();
    let summary = summary(&place, "invoices-model");
    assert_eq!(summary["read"], 1, "{summary}");
    assert_eq!(summary["all"][0]["total"], 540, "{summary}");
    assert_eq!(server.calls().len(), 2);
}
