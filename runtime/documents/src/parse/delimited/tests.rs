//! Delimiter-separated values are read consistently, whether generated or hand-written.

use super::super::tests::check_structure;

const CLEAN: [&str; 3] = [
    "site | keeper | kg",
    "{site | keeper | kg} Heath | Berg, Ida | 12,5",
    "{site | keeper | kg} Moor |  | 9",
];

#[test]
fn delimiters_quoting_and_empty_rows_do_not_change_the_rows() {
    for text in [
        "site,keeper,kg\nHeath,\"Berg, Ida\",\"12,5\"\nMoor,,9\n",
        "site;keeper;kg\nHeath;Berg, Ida;12,5\nMoor;;9",
        "site\tkeeper\tkg\nHeath\tBerg, Ida\t12,5\nMoor\t\t9\n",
        "site|keeper|kg\nHeath|Berg, Ida|12,5\nMoor||9\n",
        "sep=^\nsite^keeper^kg\nHeath^Berg, Ida^12,5\nMoor^^9\n",
        "\"sep=;\"\nsite;keeper;kg;\nHeath;Berg, Ida;12,5;\nMoor;;9;\n",
        "\n,,\n\"site\", \"keeper\" , kg\n\nHeath, \"Berg,\nIda\",\"12,5\"\n,,\nMoor,\"\",9\n,,\n",
    ] {
        check_structure("a.csv", text, &CLEAN);
    }
}

#[test]
fn titles_above_the_header_are_passages() {
    let table = "site;keeper;kg\nHeath;Berg, Ida;12,5\nMoor;;9\n";
    for (title, read) in [
        ("Harvest, by site\n", &["Harvest, by site"][..]),
        (
            "Harvest;;\nExported;1 May;\n;;\n",
            &["Harvest", "Exported | 1 May"],
        ),
        ("# a; b; c; d\n", &["# a | b | c | d"]),
    ] {
        check_structure("a.csv", &format!("{title}{table}"), &[read, &CLEAN].concat());
    }
}

#[test]
fn first_row_of_values_is_not_a_header() {
    check_structure("a.csv", "Heath;1,5\nMoor;2,5\n", &["Heath | 1,5", "Moor | 2,5"]);
    check_structure(
        "a.csv",
        "Ida,ida@example.org\nJo,-\n",
        &["Ida | ida@example.org", "Jo | -"],
    );
    check_structure("a.csv", "2023,Ida\n2024,Jo\n", &["2023 | Ida", "2024 | Jo"]);
    check_structure(
        "a.csv",
        "site,2024\nMoor,17\n",
        &["site | 2024", "{site | 2024} Moor | 17"],
    );
}

#[test]
fn ragged_rows_and_a_repeated_header_lose_nothing() {
    check_structure(
        "a.csv",
        "site,kg\nHeath\nMoor,9,wet\nsite,kg\nFen,3\n",
        &[
            "site | kg",
            "{site | kg} Heath",
            "{site | kg} Moor | 9 | wet",
            "site | kg",
            "{site | kg} Fen | 3",
        ],
    );
    check_structure("a.csv", "site\nHeath\n", &["site", "{site} Heath"]);
}

#[test]
fn stray_quotation_marks_stay_in_their_rows() {
    check_structure(
        "a.csv",
        "tool,note\n\"open,one\n6\" nail,two\n\"a \"big\" saw, red\",three\n\"say \\\"hi\\\"\",\"C:\\\"\n",
        &[
            "tool | note",
            "{tool | note} \"open | one",
            "{tool | note} 6\" nail | two",
            "{tool | note} a \"big\" saw, red | three",
            "{tool | note} say \"hi\" | C:\\",
        ],
    );
}

#[test]
fn two_header_rows_are_joined() {
    check_structure(
        "a.csv",
        "Order,,Sum,\nid,name,net,tax\n1,Jo,2,3\n",
        &[
            "Order |  | Sum",
            "id | name | net | tax",
            "{Order id | name | Sum net | tax} 1 | Jo | 2 | 3",
        ],
    );
}
