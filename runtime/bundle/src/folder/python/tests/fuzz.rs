//! Fuzz test: no source makes the reader of signatures panic, and what it accepts is a valid JSON Schema.

use anthill_kit::mutation::mutated;

use super::parse;

const FUNCTIONS: [&str; 3] = [
    "part: str,  # a (comment\n sizes: list[int] | None = None, *, unit: Literal[\"a,b\", 'c'] = \"c\") -> dict[str, int]:\n    \"\"\"Größe.\n\n    \
     Args:\n        part (str): Its name,\n            singular.\n    \"\"\"\n",
    "since: Optional[float] = 1.5, note: Annotated[str, \"Free: text\"] = '=', /, all: bool = True):\n    r\'\'\'Finds.\n\n    :param since: When.\n    \'\'\'\n",
    "rows: dict[str, list[tuple[int, str]]] = {}, kind: typing.Union[int, None] = -1, **rest): \"Counts.\"\n",
];

#[test]
fn signatures() {
    bolero::check!().for_each(|bytes: &[u8]| {
        for text in [&*String::from_utf8_lossy(bytes), &mutated(&FUNCTIONS, bytes)] {
            if let Ok(signature) = parse(text) {
                let schema = signature.arguments;
                assert!(jsonschema::meta::is_valid(&schema), "{text} gives {schema}");
            }
        }
    });
}
