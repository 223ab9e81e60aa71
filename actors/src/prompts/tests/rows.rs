//! Tests that prompts show table rows below their header.

use anthill_contracts::job::request::JournaledRequest;

use super::*;

const HEADER: &str = "Species | Food";

fn row(index: u64, text: &str) -> Passage {
    let mut row = passage(index, text, None);
    row.structure.header = Some(HEADER.to_owned());
    row
}

fn shown(order: &WorkOrder) -> String {
    page(&request(order, &[]))
}

#[test]
fn a_header_precedes_each_run_of_rows_once() {
    let pages = vec![
        passage(0, HEADER, None),
        row(1, "Lasius | honeydew"),
        row(2, "Atta | fungus"),
        passage(3, "A remark.", None),
        row(4, "Messor | seeds"),
    ];
    let text = shown(&reading_of("docs/food.md", pages));
    let expected = "\n[table header: Species | Food]\nLasius | honeydew\nAtta | fungus\nA remark.\n\
                    [table header: Species | Food]\nMessor | seeds\n";
    assert!(text.contains(expected), "{text}");
    assert_eq!(text.matches(HEADER).count(), 2);
}

#[test]
fn the_header_survives_dropping_the_first_rows() {
    let filler = (1..200).map(|index| row(index, &format!("Lasius | {}", "honeydew ".repeat(10))));
    let pages = [passage(0, HEADER, None)].into_iter().chain(filler);
    let best = row(200, "Messor | how ants find seeds");
    let tokens = manifest(&reading_of("docs/food.md", vec![best.clone()]), &[]).tokens();
    let text = shown(&WorkOrder {
        context_tokens_max: u32::try_from(tokens).expect("the prompt is small") + 30,
        ..reading_of("docs/food.md", pages.chain([best]).collect())
    });
    assert!(
        text.contains("[table header: Species | Food]\nMessor | how ants"),
        "{text}"
    );
}

#[test]
fn outlines_and_code_do_not_change_the_recorded_request() {
    let mut pages = passages();
    for page in &mut pages {
        page.structure.outline.push("Ants".to_owned());
        page.structure.is_code = true;
    }
    let [plain, structured] = [reading(), reading_of("docs/food.md", pages)]
        .map(|order| JournaledRequest::encode(&request(&order, &[]), None).expect("it is JSON"));
    assert_eq!(plain, structured);
}
