//! A start never changes the policy of a cluster that has one; a reload does.

use anthill_store::ControlDb;

use super::*;

async fn start(control: &Arc<ControlDb>, node: &str, own: &PolicySource) -> Arc<SharedPolicy> {
    let live = Arc::new(LivePolicy::new(
        own.clone().compile("rules").expect("it is valid"),
    ));
    let opening = SharedPolicy::open(Arc::clone(control) as _, live, node.to_owned(), own.clone());
    opening.await.expect("it opens")
}

#[tokio::test]
async fn only_the_first_start_and_a_reload_publish_a_policy() {
    let folder = tempfile::tempdir().expect("a folder");
    let control = Arc::new(ControlDb::open(folder.path()).expect("it opens"));
    let strict = PolicySource {
        rules: Some(format!(
            "default = \"deny\"\n#{}",
            "x".repeat(2 * ControlRow::VALUE_BYTES_MAX)
        )),
        draft: true,
        ..PolicySource::default()
    };
    let lax = PolicySource {
        self_approval: true,
        ..PolicySource::default()
    };
    let bare = start(&control, "bare", &PolicySource::default()).await;
    let first = start(&control, "first", &strict).await;
    let stale = start(&control, "stale", &lax).await;
    bare.sync().await.expect("a read");
    let digest = first.live.settings().file.digest();
    for node in [&bare, &first, &stale] {
        let settings = node.live.settings();
        assert!(settings.draft && !settings.self_approval && digest.is_some());
        assert_eq!(settings.file.digest(), digest);
    }
    assert_eq!(first.warning(), None);
    let warning = stale.warning().expect("its policy does not apply");
    assert!(
        warning.contains("`first`") && warning.contains("policy.draft"),
        "{warning}"
    );

    let changed = stale.publish(lax.clone()).await.expect("a write");
    assert_eq!(changed, ["policy.draft", "policy.file", "policy.self_approval"]);
    assert_eq!(stale.publish(lax).await, Ok(Vec::new()));
    assert!(!start(&control, "first", &strict).await.live.settings().draft);
    let rows = control.list(Settings, String::new(), 9).await.expect("a read");
    assert_eq!(rows.len(), 2, "the older chunks are removed");

    assert_eq!(control.remove(Settings, rows[1].name.clone(), 1).await, Ok(true));
    assert_eq!(bare.sync().await, Err(missing_chunk_error().into()));
    assert!(bare.live.settings().draft, "the last policy still applies");
}
