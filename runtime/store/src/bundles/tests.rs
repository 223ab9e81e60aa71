//! A stored bundle is read back intact or not at all.

use super::*;

#[test]
fn bundle_is_found_by_address_and_verified() {
    let dir = tempfile::tempdir().expect("a folder");
    let bundles = BundleFolder::new(dir.path());
    let tenant: TenantId = "web".parse().expect("a tenant");
    let body = Blob::new(*b"roles");
    let place = bundles.path(&tenant, body.digest());
    assert_eq!(BundleFolder::read(&place), None);
    for _ in 0..2 {
        bundles.store(&tenant, &body).expect("it is kept");
    }
    assert_eq!(BundleFolder::read(&place), Some(Ok(body.clone())));
    let files = fs::read_dir(place.parent().expect("a folder")).expect("it is read");
    assert_eq!(files.count(), 1, "no draft is left");

    fs::write(&place, "other roles").expect("it is written");
    let damaged = BundleFolder::read(&place);
    assert!(
        matches!(damaged, Some(Err(StoreError::Corrupt { .. }))),
        "{damaged:?}"
    );
    assert_eq!(BundleFolder::read(dir.path()), None);
}
