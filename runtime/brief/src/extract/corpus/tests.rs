//! Tests of extracting and ranking claims across several documents.

use anthill_contracts::job::document::{Passage, Structure};

use super::rank;
use crate::brief::{Finding, Findings};
use crate::extract::evidence::ReaderReport;
use crate::extract::read;
use crate::extract::strategy::ReadingStrategy;

/// Parses lines: `# heading`, `$ code`, `header => row`, or a paragraph.
fn passages(path: &str, text: &str) -> Vec<Passage> {
    let mut heading = None;
    let mut passages = Vec::new();
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("# ") {
            heading = Some(title.to_owned());
            continue;
        }
        let row = line.split_once(" => ");
        passages.push(Passage {
            path: path.to_owned(),
            start: 0,
            end: 0,
            text: row.map_or(line, |(_, cells)| cells).to_owned(),
            heading: heading.clone(),
            structure: Structure {
                is_code: line.starts_with("$ "),
                header: row.map(|(header, _)| header.to_owned()),
                outline: Vec::new(),
            },
        });
    }
    passages
}

/// Returns the claims that are kept, best first.
fn answers(question: &str, documents: &[(&str, &str)]) -> Vec<String> {
    let reports = documents.iter().map(|(path, text)| {
        let ReaderReport { body, evidence } =
            read::read_document(question, &passages(path, text), 4, ReadingStrategy::default());
        let claims = body.claims.into_iter().map(|claim| Finding {
            text: claim.text,
            quotes: Vec::new(),
            relevance_milli: claim.relevance_milli,
            heading: None,
        });
        ReaderReport {
            body: Findings {
                claims: claims.collect(),
            },
            evidence,
        }
    });
    let mut claims: Vec<Finding> = rank(reports.collect())
        .into_iter()
        .flat_map(|report| report.claims)
        .collect();
    claims.sort_by_key(|claim| std::cmp::Reverse(claim.relevance_milli));
    claims.into_iter().map(|claim| claim.text).collect()
}

#[test]
fn terms_are_weighted_by_corpus_rarity() {
    let kiln = "The kiln is in the yard of the school.";
    let glaze = "The glaze is in the shed of the school.";
    for (common, expected) in [
        ("Nobody may touch the old kiln after dark.\n", glaze),
        ("Nobody may touch the old glaze after dark.\n", kiln),
    ] {
        let others = common.repeat(30);
        let documents = [("a.md", kiln), ("b.md", glaze), ("c.md", others.as_str())];
        assert_eq!(answers("kiln glaze", &documents)[0], expected);
    }
}

#[test]
fn a_claim_includes_its_continuation() {
    for (question, text, expected) in [
        (
            "How do I cool the kiln?",
            "To cool the kiln, run:\n$ kiln vent",
            "To cool the kiln, run: $ kiln vent",
        ),
        (
            "How do I cool the kiln?",
            "# Cooling\n$ kiln vent",
            "Cooling: $ kiln vent",
        ),
        (
            "Which clays are supported?",
            "These clays are supported by the kiln:\nstoneware\nporcelain",
            "These clays are supported by the kiln: stoneware; porcelain",
        ),
        (
            "How long is a firing?",
            "A firing cannot be interrupted by anyone. It takes nine hours.",
            "A firing cannot be interrupted by anyone. It takes nine hours.",
        ),
        (
            "What seals the vent?",
            "Use wet clay. It seals the vent for a week.",
            "Use wet clay. It seals the vent for a week.",
        ),
        (
            "Is the kiln safe?",
            "Is the kiln safe to touch?\nOnly when it is cold.",
            "Is the kiln safe to touch? Only when it is cold.",
        ),
        (
            "How do I skip the preheating?",
            "--cold\nSkips the preheating of the chamber.",
            "--cold: Skips the preheating of the chamber.",
        ),
        (
            "What is the default heat?",
            "# kiln.heat\nDefault: 900\nSets the heat of the chamber.",
            "kiln.heat: Sets the heat of the chamber. Default: 900",
        ),
        (
            "What notice does Acme need?",
            "Vendor | Notice => Borg | two weeks\nVendor | Notice => Acme | one month",
            "Vendor: Acme; Notice: one month",
        ),
    ] {
        assert_eq!(answers(question, &[("a.md", text)])[0], expected);
    }
}

#[test]
fn an_instruction_outranks_a_mention() {
    let mention = "The kiln cools when fan_speed is high.";
    let instruction = "To cool the kiln in a hurry, pass --vent to the controller.";
    let documents = [("a.md", mention), ("b.md", instruction)];
    assert_eq!(answers("How do I cool the kiln?", &documents)[0], instruction);
}

#[test]
fn changelogs_and_links_do_not_rank_first() {
    let answer = "The vent lever cools the kiln within an hour.";
    let documents = [
        ("CHANGELOG.md", "Fixed a crash when you cool the kiln."),
        ("index.md", "Cooling the kiln\nCooling a kiln safely"),
        ("manual.md", answer),
    ];
    assert_eq!(answers("What cools the kiln?", &documents)[0], answer);
}

#[test]
fn partial_matches_do_not_pad_an_answer() {
    let texts: Vec<String> = (0..18)
        .map(|number| format!("The door of the kiln in hall {number} is painted green."))
        .collect();
    let mut documents: Vec<(&str, &str)> = texts.iter().map(|text| ("hall.md", text.as_str())).collect();
    let answer = "A brass key unlocks the door of the kiln.";
    documents.push(("keys.md", answer));
    assert_eq!(answers("What unlocks the kiln door?", &documents), [answer]);
    assert_eq!(
        answers(
            "Does the insurance policy cover theft of the kiln door?",
            &documents
        ),
        [""; 0]
    );
}

#[test]
fn documents_with_distinct_answers_are_all_cited() {
    let texts: Vec<String> = (1..=10)
        .map(|days| format!("The notice period is {days} days from receipt."))
        .collect();
    let documents: Vec<(&str, &str)> = texts.iter().map(|text| ("contract.md", text.as_str())).collect();
    assert_eq!(answers("What is the notice period?", &documents).len(), 10);
}

#[test]
fn each_part_of_a_question_is_answered_on_its_subject() {
    let texts = [
        "Colonies find short paths by marking them.",
        "Noise frees a colony that is stuck on a bad trail.",
        "A spoon of flour keeps the starter from going bad.",
    ];
    let question = "How do colonies find short paths, and what keeps them from getting stuck on a bad one?";
    assert_eq!(answers(question, &texts.map(|text| ("a.md", text))), texts[..2]);
}

#[test]
fn questions_in_other_languages_are_answered() {
    for (question, answer, other) in [
        (
            "Wann wird der Ofen gereinigt?",
            "Der Ofen wird an jedem Freitag gereinigt.",
            "Der Ofen steht seit Jahren in der Halle.",
        ),
        (
            "蚂蚁如何寻找食物？",
            "蚂蚁依靠信息素的气味寻找食物。",
            "港口每个星期天都会关闭一整天。",
        ),
    ] {
        assert_eq!(answers(question, &[("a.md", other), ("b.md", answer)])[0], answer);
    }
}
