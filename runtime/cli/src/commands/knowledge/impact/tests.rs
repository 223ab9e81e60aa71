//! Tests of truncating long lists.

use super::*;

#[test]
fn lines_over_the_limit_are_only_counted() {
    let mut lines = vec!["x".to_owned(); LINES_MAX];
    assert_eq!(truncate_lines(&lines), ["  x"; LINES_MAX]);
    lines.push("y".to_owned());
    let shown = truncate_lines(&lines);
    assert_eq!(shown.len(), LINES_MAX + 1);
    assert_eq!(shown[LINES_MAX], "  and 1 more; `--json` lists them all");
}
