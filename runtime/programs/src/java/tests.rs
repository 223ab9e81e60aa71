//! The options passed to Java, and removal of the notice that it prints about them.

use super::*;

#[test]
fn path_is_quoted_and_user_options_come_last() {
    let given = [(OPTIONS.to_owned(), "-Xmx1g".to_owned())];
    assert_eq!(
        options(Path::new("/a \"b"), &given),
        r#"-Djava.io.tmpdir="/a "'"'"b" -Duser.home="/a "'"'"b" -Xmx1g"#
    );
}

#[test]
fn only_the_notice_is_removed() {
    let errors = "starting\nPicked up JAVA_TOOL_OPTIONS: -Da=b\nException";
    assert_eq!(without_notice(errors), "starting\nException");
}
