//! Tests of the warnings about configured paths that do not exist.

use super::*;

#[test]
fn what_is_listed_and_missing_is_named() {
    let mut config = Config::default();
    assert_eq!(missing(&config), [""; 0]);
    let nowhere = || PathBuf::from("no/such/folder").into();
    config.serve.folders.insert("docs".to_owned(), nowhere());
    config.serve.bundles.insert("todo".to_owned(), nowhere());
    let told = missing(&config);
    assert!(
        told[0].starts_with("`serve.folders.docs`: `no/such/folder`"),
        "{told:?}"
    );
    assert!(told[1].starts_with("`serve.bundles.todo`: "), "{told:?}");
}
