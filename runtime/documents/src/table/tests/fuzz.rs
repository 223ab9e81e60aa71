//! Fuzz test: no input makes the table reader panic, and the cells of a well-formed table are read unchanged.

use anthill_kit::mutation::mutated;

use super::read;

const FILES: [&str; 6] = [
    "id,text\n007,\"Grüße, \"\"Jo\"\"\nbye\"\n8,\n",
    "\u{feff}sep=;\r\nExport of May;;\r\n\r\nid;text;sum\r\n1;a;3,50\r\n2;\"b;c\";4\r\n",
    "id\ttext\n1\t5\" nail\n2\tb|c\n",
    "{\"id\":1,\"text\":\"a\\n\"}\n\n{\"id\":2.50,\"more\":{\"a\":[null]}}\n",
    "[{\"id\":1,\"text\":\"a\"},{\"text\":true}]",
    "text\none\ntwo, three\n",
];

#[test]
fn tables() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = mutated(&FILES, bytes);
        for name in ["t.csv", "t.tsv", "t.jsonl", "t.txt"] {
            read(name, bytes, "");
            read(name, &*text, "");
            read(name, &*text, "text");
        }
        // A NUL near the start suggests another encoding.
        let cell = text.replace('\0', "");
        let file = format!("id,text\n1,\"{}\"\n2,last\n", cell.replace('"', "\"\""));
        assert_eq!(read("t.csv", file, "text"), format!("id|text/1|{cell}/2|last"));
    });
}
