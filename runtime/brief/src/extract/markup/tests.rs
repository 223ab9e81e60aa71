//! Markup is removed, and text is kept.

use super::{text_start, to_plain_text};

#[test]
fn roles_links_and_backticks_are_removed() {
    for (text, expected) in [
        (
            "Call :func:`~kiln.fire` with ``heat=3``::",
            "Call kiln.fire with heat=3:",
        ),
        (
            "See :ref:`the door <door>` or `glazes <https://example.org>`_.",
            "See the door or glazes.",
        ),
        ("Run `kiln fire <pot>`", "Run kiln fire <pot>"),
        ("A lone ` and Vec<T> stay", "A lone ` and Vec<T> stay"),
    ] {
        assert_eq!(to_plain_text(text), expected);
    }
}

#[test]
fn only_the_argument_of_a_directive_is_text() {
    let text = |paragraph: &'static str| text_start(paragraph).map(|start| &paragraph[start..]);
    assert_eq!(text(".. py:data:: KILN_HEAT"), Some("KILN_HEAT"));
    assert_eq!(text("... and so on"), Some("... and so on"));
    for markup in [
        ".. code-block:: python",
        ".. _target:",
        "!!! note",
        "=== \"Linux\"",
    ] {
        assert_eq!(text(markup), None, "{markup}");
    }
}
