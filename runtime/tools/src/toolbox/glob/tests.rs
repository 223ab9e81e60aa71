//! Patterns select paths as they do in coding assistants.

use serde_json::json;

use crate::toolbox::tests::Bench;

fn bench() -> Bench {
    let paths = ["main.go", "web/app.ts", "web/ui/list.tsx", "webapp/old.ts"];
    Bench::new(&paths.map(|path| (path, &b"let answer = compute(everything);\n"[..])))
}

#[test]
fn patterns_select_paths() {
    let bench = bench();
    for (path, pattern, expected) in [
        ("", "*.ts", "web/app.ts webapp/old.ts"),
        (".", "**/*.{go,tsx}", "main.go web/ui/list.tsx"),
        ("", "./*.go", "main.go"),
        ("", "web/*.ts*", "web/app.ts"),
        ("./web/", "**/*", "web/app.ts web/ui/list.tsx"),
        ("web", "ui/*", "web/ui/list.tsx"),
        ("", "!*.ts*", "main.go"),
        ("", "*.rs", ""),
    ] {
        let output = bench.run("glob", &json!({ "path": path, "pattern": pattern }));
        let found: Vec<&str> = output.text.lines().skip(1).collect();
        assert!(output.ok, "{}", output.text);
        assert_eq!(found.join(" "), expected, "{pattern} in `{path}`");
    }
}

#[test]
fn a_wrong_directory_or_pattern_is_an_error() {
    let bench = bench();
    let outside = bench.run("glob", &json!({ "path": "..", "pattern": "*" }));
    assert!(!outside.ok && outside.text.contains("no document is at or below `..`"));
    let broken = bench.run("glob", &json!({ "pattern": "*.{ts" }));
    assert!(
        !broken.ok && broken.text.starts_with("invalid glob"),
        "{}",
        broken.text
    );
}
