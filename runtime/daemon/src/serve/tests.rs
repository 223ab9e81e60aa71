//! Tests of the warnings about configured paths that do not exist.

use super::*;

#[test]
fn missing_folders_and_bundles_are_reported() {
    let mut config = Config::default();
    assert_eq!(unavailable_entry_warnings(&config), [""; 0]);
    let nowhere = || PathBuf::from("no/such/folder").into();
    config.serve.folders.insert("docs".to_owned(), nowhere());
    config.serve.bundles.insert("todo".to_owned(), nowhere());
    let told = unavailable_entry_warnings(&config);
    assert!(
        told[0].starts_with("`serve.folders.docs`: `no/such/folder`"),
        "{told:?}"
    );
    assert!(told[1].starts_with("`serve.bundles.todo`: "), "{told:?}");
}
