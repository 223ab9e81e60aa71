//! The schemas of Python functions.

use serde_json::json;

use super::signature::{find_definition, parse};

mod fuzz;

#[test]
fn a_signature_and_a_docstring_give_the_schema() {
    let source = r#"
def find_all(): ...
async def find(
    part: str,  # a comment, with (a bracket
    sizes: list[int] | None = None,
    *,
    unit: Literal["a,b", 'c'] = "c",
    since: Optional[float] = DEFAULT,
    note: Annotated[str, "Free text: short"] = "=",
) -> dict[str, int]:
    """Finds a part.

    Args:
        part (str): Its name,
            unit: singular.
        unit: The unit.

    Returns:
        unit: The stock.
    """
"#;
    let (line, text) = find_definition(source, "find").expect("a definition");
    let signature = parse(text).expect("a signature");
    assert_eq!(line, 3);
    assert_eq!(
        signature.description,
        "Finds a part.\n\n\nReturns:\nunit: The stock."
    );
    let properties = json!({
        "part": { "type": "string", "description": "Its name, unit: singular." },
        "sizes": { "anyOf": [{ "type": "array", "items": { "type": "integer" } }, { "type": "null" }], "default": null },
        "unit": { "type": "string", "enum": ["a,b", "c"], "default": "c", "description": "The unit." },
        "since": { "anyOf": [{ "type": "number" }, { "type": "null" }] },
        "note": { "type": "string", "description": "Free text: short", "default": "=" },
    });
    assert_eq!(signature.arguments["properties"], properties);
    assert_eq!(signature.arguments["required"], json!(["part"]));
}

#[test]
fn unsupported_signatures_are_rejected() {
    let deep = format!("a: {}int{}): 'Doc.'", "list[".repeat(9999), "]".repeat(9999));
    for (text, part) in [
        ("day: date): 'Doc.'", "`date` of `day`"),
        ("counts: dict[int, str]): 'Doc.'", "of `counts`"),
        ("sim: Literal[89014103211118510721]): 'Doc.'", "of `sim`"),
        ("**more): 'Doc.'", "`**more`"),
        ("a: int): return a", "no docstring"),
        ("a: list[int", "incomplete"),
        (&deep, "incomplete"),
    ] {
        let (message, _) = parse(text).expect_err("an error");
        assert!(message.contains(part), "{message}");
    }
}
