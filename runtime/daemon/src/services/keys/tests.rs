//! Tests of API keys: a key identifies its caller until it expires or is revoked, and a rejection reveals nothing.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::services::test_nodes::two_nodes;

const OWNER: u32 = 1000;

/// A clock that a test sets.
struct Hand(AtomicU64);

impl Clock for Hand {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }

    fn mono(&self) -> Duration {
        Duration::from_millis(self.now().0)
    }
}

struct Bed {
    folder: TempDir,
    control: Arc<ControlDb>,
    clock: Arc<Hand>,
    keys: Keys,
}

async fn bed() -> Bed {
    let folder = tempfile::tempdir().expect("a folder");
    let control = Arc::new(ControlDb::open(folder.path()).expect("it opens"));
    let clock = Arc::new(Hand(AtomicU64::new(1_000_000)));
    let keys = opened(&control, &clock).await;
    Bed {
        folder,
        control,
        clock,
        keys,
    }
}

/// The keys as another process reads them.
async fn opened(control: &Arc<ControlDb>, clock: &Arc<Hand>) -> Keys {
    let opened = Keys::open(Arc::clone(control) as _, Arc::clone(clock) as _, OWNER);
    opened.await.expect("they are read")
}

impl Bed {
    async fn make(&self, role: CallerRole, tenant: Option<&str>) -> NewKey {
        let made = self
            .keys
            .control(&Caller::owner())
            .create(asked(role, tenant))
            .await;
        made.expect("the owner may")
    }

    fn pass(&self, time: u64) {
        self.clock.0.fetch_add(time, Ordering::Relaxed);
    }
}

fn asked(role: CallerRole, tenant: Option<&str>) -> KeyRequest {
    KeyRequest {
        name: "ci".to_owned(),
        role,
        tenant: tenant.map(tenant_id),
        expires_at: None,
        approver: false,
        evidence: None,
    }
}

fn tenant_id(name: &str) -> TenantId {
    name.parse().expect("a tenant")
}

fn caller(role: CallerRole, tenant: Option<&str>) -> Caller {
    Caller {
        name: "key x".to_owned(),
        role,
        tenant: tenant.map(tenant_id),
        is_owner: false,
        is_approver: false,
        evidence: EvidenceClass::SelfReport,
    }
}

async fn holder(keys: &Keys, key: &str) -> Result<Caller, UserError> {
    keys.identify(Credential::Key(key.to_owned())).await
}

/// Waits for what is written down in the background.
async fn noted(keys: &Keys) {
    let mut notes = std::mem::take(&mut *keys.0.usage_tasks.lock().expect("no test panics with it"));
    while notes.join_next().await.is_some() {}
}

#[track_caller]
fn check_refused<T: std::fmt::Debug>(refused: Result<T, UserError>, code: &codes::Code) {
    assert_eq!(refused.expect_err("it is refused").code, code);
}

#[tokio::test]
async fn a_key_identifies_its_caller_until_revoked() {
    let bed = bed().await;
    let made = bed.make(CallerRole::Developer, Some("web")).await;
    assert!(made.key.starts_with(&format!("anthill_user_{}_", made.row.id)));
    let found = holder(&bed.keys, &made.key).await.expect("it holds");
    let expected = Caller {
        name: format!("key {}", made.row.id),
        ..caller(CallerRole::Developer, Some("web"))
    };
    assert_eq!(found, expected);
    let later = opened(&bed.control, &bed.clock).await;
    assert_eq!(holder(&later, &made.key).await, Ok(expected));

    let desk = bed.keys.control(&Caller::owner());
    desk.revoke(made.row.id.clone()).await.expect("it is there");
    check_refused(holder(&bed.keys, &made.key).await, &codes::CALLER_UNKNOWN);
    check_refused(desk.revoke(made.row.id).await, &codes::KEY_NOT_FOUND);
    assert_eq!(desk.list().await, Ok(Vec::new()));
}

#[tokio::test]
async fn the_approver_permission_is_stored_listed_and_logged() {
    let bed = bed().await;
    let desk = bed.keys.control(&Caller::owner());
    let approver = |role| KeyRequest {
        approver: true,
        ..asked(role, None)
    };
    check_refused(
        desk.create(approver(CallerRole::Metrics)).await,
        &codes::REQUEST_INVALID,
    );
    let made = desk
        .create(approver(CallerRole::Viewer))
        .await
        .expect("a viewer may approve");
    assert!(desk.list().await.expect("a list")[0].approver);
    let entries = bed.control.trail(None, None, 1).await.expect("a read");
    assert_eq!(
        entries[0].object,
        format!("{} (ci, viewer, approver)", made.row.id)
    );
    let operator = bed.make(CallerRole::Operator, None).await;
    let later = opened(&bed.control, &bed.clock).await;
    for (key, expected) in [(made.key, true), (operator.key, false)] {
        let caller = holder(&later, &key).await.expect("it is valid");
        assert_eq!(caller.may_approve(), expected, "{caller:?}");
    }
}

#[tokio::test]
async fn all_rejections_have_the_same_message() {
    let bed = bed().await;
    let good = bed.make(CallerRole::Viewer, None).await.key;
    let (unknown, _) = KeyCodec::generate(false, [1, 2]);
    let revoked = bed.make(CallerRole::Viewer, None).await;
    let desk = bed.keys.control(&Caller::owner());
    desk.revoke(revoked.row.id.clone()).await.expect("it is there");
    let short = KeyRequest {
        expires_at: Some(Timestamp(bed.clock.now().0 + 5)),
        ..asked(CallerRole::Viewer, None)
    };
    let ended = desk.create(short).await.expect("it is made").key;
    assert!(holder(&bed.keys, &ended).await.is_ok(), "it holds before its end");
    bed.pass(5);
    // The id of a key that holds, with another secret.
    let (other, parts) = KeyCodec::generate(false, [3, 4]);
    let row = ControlRow {
        name: parts.id,
        version: 0,
        value: ApiKeyRecord::encode(&bed.keys.0.generate(asked(CallerRole::Admin, None)).2)
            .expect("a record"),
    };
    assert_eq!(bed.control.swap(ControlSpace::Keys, row).await, Ok(true));
    let first = holder(&bed.keys, &good[1..]).await.expect_err("it is mistyped");
    for wrong in [unknown, revoked.key, ended, other, String::new()] {
        assert_eq!(holder(&bed.keys, &wrong).await, Err(first.clone()), "{wrong}");
    }
    assert!(holder(&bed.keys, &good).await.is_ok());
}

/// A command that finds no daemon writes to the store itself, also while one is starting.
#[tokio::test]
async fn daemon_sees_key_changes_made_by_other_processes() {
    let bed = bed().await;
    let beside = opened(&bed.control, &bed.clock).await;
    let desk = beside.control(&Caller::owner());
    let made = desk
        .create(asked(CallerRole::Viewer, None))
        .await
        .expect("it is made");
    assert!(holder(&bed.keys, &made.key).await.is_ok(), "it counts at once");
    noted(&bed.keys).await;
    desk.revoke(made.row.id).await.expect("it is there");
    bed.pass(USE_RECORD_INTERVAL_MS);
    // This use is the last one: the key is gone when it is written down.
    let _ = holder(&bed.keys, &made.key).await;
    noted(&bed.keys).await;
    check_refused(holder(&bed.keys, &made.key).await, &codes::CALLER_UNKNOWN);
}

#[tokio::test]
async fn last_use_is_recorded_once_a_minute() {
    let bed = bed().await;
    let made = bed.make(CallerRole::Viewer, None).await;
    let used_at = async || {
        noted(&bed.keys).await;
        let later = opened(&bed.control, &bed.clock).await;
        let rows = later.control(&Caller::owner()).list().await.expect("a list");
        rows[0].used_at
    };
    assert_eq!(used_at().await, None);
    let first = bed.clock.now();
    for (time, expected) in [
        (0, 0),
        (USE_RECORD_INTERVAL_MS - 1, 0),
        (1, USE_RECORD_INTERVAL_MS),
    ] {
        bed.pass(time);
        holder(&bed.keys, &made.key).await.expect("it holds");
        assert_eq!(used_at().await, Some(Timestamp(first.0 + expected)), "{time}");
    }
}

#[tokio::test]
async fn the_socket_is_for_its_owner_and_for_root() {
    let bed = bed().await;
    for user in [OWNER, ROOT] {
        let found = bed.keys.identify(Credential::User(user)).await.expect("it may");
        assert_eq!(
            (found.role, found.tenant, found.is_owner),
            (CallerRole::Admin, None, true)
        );
        assert_eq!(found.name, format!("user {user}"));
    }
    check_refused(
        bed.keys.identify(Credential::User(OWNER + 1)).await,
        &codes::CALLER_UNKNOWN,
    );
}

#[tokio::test]
async fn keys_are_made_by_admins_within_their_tenant() {
    let bed = bed().await;
    let of_shop = bed.make(CallerRole::Admin, Some("shop")).await;
    let of_all = bed.make(CallerRole::Admin, None).await;
    for role in [CallerRole::Viewer, CallerRole::Developer, CallerRole::Operator] {
        let desk = bed.keys.control(&caller(role, None));
        check_refused(
            desk.create(asked(CallerRole::Viewer, None)).await,
            &codes::CALLER_REFUSED,
        );
        check_refused(desk.list().await, &codes::CALLER_REFUSED);
        check_refused(desk.revoke(of_shop.row.id.clone()).await, &codes::CALLER_REFUSED);
    }
    let desk = bed.keys.control(&caller(CallerRole::Admin, Some("web")));
    check_refused(
        desk.create(asked(CallerRole::Viewer, Some("shop"))).await,
        &codes::CALLER_REFUSED,
    );
    for role in [CallerRole::Admin, CallerRole::Viewer] {
        let made = desk.create(asked(role, None)).await.expect("its own tenant");
        assert_eq!(made.row.tenant, Some(tenant_id("web")));
    }
    let listed = desk.list().await.expect("a list");
    assert!(
        listed.iter().all(|row| row.tenant == Some(tenant_id("web"))),
        "{listed:?}"
    );
    assert_eq!(listed.len(), 2);
    for foreign in [of_shop, of_all] {
        check_refused(desk.revoke(foreign.row.id).await, &codes::KEY_NOT_FOUND);
        assert!(holder(&bed.keys, &foreign.key).await.is_ok());
    }
}

#[tokio::test]
async fn only_admin_and_metrics_keys_span_all_tenants() {
    let bed = bed().await;
    for (role, expected) in [
        (CallerRole::Viewer, Some("default")),
        (CallerRole::Operator, Some("default")),
        (CallerRole::Admin, None),
        (CallerRole::Metrics, None),
    ] {
        let made = bed.make(role, None).await;
        assert_eq!(made.row.tenant, expected.map(tenant_id));
    }
    // It would open nothing: metrics name other tenants.
    for (maker, tenant) in [
        (Caller::owner(), Some("web")),
        (caller(CallerRole::Admin, Some("web")), None),
    ] {
        let made = bed
            .keys
            .control(&maker)
            .create(asked(CallerRole::Metrics, tenant))
            .await;
        check_refused(made, &codes::REQUEST_INVALID);
    }
}

#[tokio::test]
async fn an_invalid_key_request_is_rejected() {
    let bed = bed().await;
    let desk = bed.keys.control(&Caller::owner());
    let named = |name: &str| KeyRequest {
        name: name.to_owned(),
        ..asked(CallerRole::Viewer, None)
    };
    desk.create(named(&"é".repeat(NAME_CHARS_MAX)))
        .await
        .expect("it fits");
    for name in ["", " ", "a\nb", &"é".repeat(NAME_CHARS_MAX + 1)] {
        check_refused(desk.create(named(name)).await, &codes::REQUEST_INVALID);
    }
    let past = KeyRequest {
        expires_at: Some(bed.clock.now()),
        ..asked(CallerRole::Viewer, None)
    };
    check_refused(desk.create(past).await, &codes::REQUEST_INVALID);
}

#[tokio::test]
async fn expired_keys_free_capacity_for_new_ones() {
    let bed = bed().await;
    let (_, _, record) = bed.keys.0.generate(asked(CallerRole::Viewer, None));
    let ids = (1..KEYS_MAX).map(|number| number.to_string());
    let records = ids.map(|id| (id, record.clone()));
    bed.keys.0.cache().extend(records);
    let desk = bed.keys.control(&Caller::owner());
    desk.create(asked(CallerRole::Viewer, None))
        .await
        .expect("there is room for one");
    check_refused(
        desk.create(asked(CallerRole::Viewer, None)).await,
        &codes::REQUEST_INVALID,
    );
    let ended = bed.clock.now();
    bed.keys.0.cache().get_mut("7").expect("it is there").expires_at = Some(ended);
    desk.create(asked(CallerRole::Viewer, None))
        .await
        .expect("there is room again");
    assert_eq!(bed.keys.0.cache().len(), KEYS_MAX);
}

#[tokio::test]
async fn keys_are_limited_per_tenant() {
    let bed = bed().await;
    let (_, _, record) = bed.keys.0.generate(asked(CallerRole::Viewer, Some("web")));
    let records = (1..TENANT_KEYS_MAX).map(|number| (number.to_string(), record.clone()));
    bed.keys.0.cache().extend(records);
    bed.make(CallerRole::Viewer, Some("web")).await;
    let desk = bed.keys.control(&Caller::owner());
    check_refused(
        desk.create(asked(CallerRole::Viewer, Some("web"))).await,
        &codes::REQUEST_INVALID,
    );
    bed.make(CallerRole::Viewer, Some("shop")).await;
}

#[tokio::test]
async fn bootstrap_writes_an_admin_key_to_a_file() {
    let bed = bed().await;
    // A key of one tenant does not open the rest.
    bed.make(CallerRole::Admin, Some("web")).await;
    let file = bed
        .keys
        .bootstrap(bed.folder.path(), None)
        .await
        .expect("it is made");
    let text = std::fs::read_to_string(file.expect("there was none")).expect("it can be read");
    let found = holder(&bed.keys, text.trim()).await.expect("it holds");
    assert_eq!(
        (found.role, found.tenant, found.is_owner),
        (CallerRole::Admin, None, false)
    );
    let later = opened(&bed.control, &bed.clock).await;
    assert_eq!(
        later.bootstrap(bed.folder.path(), None).await,
        Ok(None),
        "once is enough"
    );
}

#[tokio::test]
async fn provided_bootstrap_key_is_valid_until_revoked() {
    let bed = bed().await;
    let file = bed.folder.path().join("given");
    let (text, parts) = KeyCodec::generate(true, [1, 2]);
    let (of_developer, _) = KeyCodec::generate(false, [3, 4]);
    let start = async || bed.keys.bootstrap(bed.folder.path(), Some(&file)).await;
    let long = " ".repeat(usize::try_from(ADMIN_KEY_FILE_BYTES_MAX).expect("it is small") + 1);
    for (content, mode, part) in [
        (&*text, 0o644, "invalid mode 644"),
        (&text[1..], 0o600, "invalid API key"),
        (&of_developer, 0o600, "expected an admin API key"),
        (&long, 0o600, "too large"),
    ] {
        std::fs::write(&file, content).expect("a file");
        std::fs::set_permissions(&file, Permissions::from_mode(mode)).expect("it is one's own");
        let refused = start().await.expect_err("it is refused");
        assert!(refused.message.contains(part), "{refused}");
    }
    std::fs::write(&file, format!("{text}\n")).expect("a file");
    assert_eq!(start().await, Ok(None), "no other one is made");
    let admin = holder(&bed.keys, &text).await.expect("it holds");
    assert_eq!((admin.role, admin.tenant), (CallerRole::Admin, None));
    assert_eq!(bed.keys.0.why_key_file_ignored(&file), None);
    std::fs::write(&file, KeyCodec::generate(true, [5, 6]).0).expect("a file");
    let warned = bed.keys.0.why_key_file_ignored(&file).expect("it is another one");
    assert!(
        warned.contains("anthill key create NAME --role admin"),
        "{warned}"
    );
    std::fs::write(&file, &text).expect("a file");

    let desk = bed.keys.control(&Caller::owner());
    desk.revoke(parts.id).await.expect("it is there");
    let made = start().await.expect("another one is made");
    assert!(made.is_some());
    check_refused(holder(&bed.keys, &text).await, &codes::CALLER_UNKNOWN);
}

/// No second row was possible under its id, so the daemon did not start.
#[tokio::test]
async fn an_expired_bootstrap_key_is_replaced() {
    let bed = bed().await;
    let request = KeyRequest {
        expires_at: Some(Timestamp(bed.clock.now().0 + 1)),
        ..asked(CallerRole::Admin, None)
    };
    let made = bed.keys.control(&Caller::owner()).create(request).await;
    let file = bed.folder.path().join("given");
    std::fs::write(&file, made.expect("the owner may").key).expect("a file");
    std::fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("it is one's own");
    bed.pass(1);
    let started = bed.keys.bootstrap(bed.folder.path(), Some(&file)).await;
    assert!(started.expect("it starts").is_some(), "another one is made");
}

/// Keys outlive the program that has made them.
#[test]
fn the_original_record_format_still_decodes() {
    let record = ApiKeyRecord {
        name: "ci".to_owned(),
        role: CallerRole::Developer,
        tenant: Some(tenant_id("web")),
        created_at: Timestamp(1000),
        expires_at: None,
        used_at: Some(Timestamp(2)),
        hash: Digest::from_bytes([7; 32]),
        approver: false,
        evidence: None,
    };
    let head = b"\x97\xa2ci\xa9developer\xa3web\xcd\x03\xe8\xc0\x02\xc4\x20";
    let value = [head.as_slice(), &[7; 32]].concat();
    let with_permission = [b"\x98", &value[1..], b"\xc2"].concat();
    assert_eq!(record.encode(), Ok(with_permission));
    let row = ControlRow {
        name: "id".to_owned(),
        version: 1,
        value,
    };
    assert_eq!(ApiKeyRecord::from_row(&row), Ok(record));
}

/// The daemon did not start any more, over a key that was not even in use.
#[tokio::test]
async fn a_corrupt_key_does_not_affect_others() {
    let bed = bed().await;
    let good = bed.make(CallerRole::Viewer, None).await;
    let row = ControlRow {
        name: "broken".to_owned(),
        version: 0,
        value: b"?".to_vec(),
    };
    assert_eq!(bed.control.swap(ControlSpace::Keys, row).await, Ok(true));
    let later = opened(&bed.control, &bed.clock).await;
    assert!(holder(&later, &good.key).await.is_ok());
    assert_eq!(later.damaged_ids(), ["broken"]);
    let revoke = async |tenant| {
        let desk = later.control(&caller(CallerRole::Admin, tenant));
        desk.revoke("broken".to_owned()).await
    };
    check_refused(revoke(Some("web")).await, &codes::KEY_NOT_FOUND);
    assert_eq!(revoke(None).await, Ok(()));
    assert_eq!(later.damaged_ids(), [""; 0]);
    assert_eq!(opened(&bed.control, &bed.clock).await.damaged_ids(), [""; 0]);
}

/// A program that tried all requests with the first admin's key ended it, and then only the owner could make another one.
#[tokio::test]
async fn no_key_revokes_itself() {
    let bed = bed().await;
    let [first, second] = [
        bed.make(CallerRole::Admin, None).await,
        bed.make(CallerRole::Admin, None).await,
    ];
    let admin = holder(&bed.keys, &first.key).await.expect("it holds");
    let desk = bed.keys.control(&admin);
    check_refused(desk.revoke(first.row.id).await, &codes::CALLER_REFUSED);
    desk.revoke(second.row.id).await.expect("it is another one");
    assert!(holder(&bed.keys, &first.key).await.is_ok());
}

#[tokio::test]
async fn concurrently_starting_nodes_share_one_bootstrap_key() {
    for is_given in [false, true] {
        let bed = bed().await;
        let (_, nodes) = two_nodes().await;
        let one = &bed.keys;
        let two = &opened(&bed.control, &bed.clock).await;
        one.follow_changes(&nodes[0]);
        two.follow_changes(&nodes[1]);
        let file = bed.folder.path().join("given");
        let given = KeyCodec::generate(true, [1, 2]).0;
        std::fs::write(&file, &given).expect("a file");
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("it is one's own");
        let start = async |keys: &Keys| {
            let starting = keys.bootstrap(bed.folder.path(), is_given.then_some(&*file));
            starting.await.expect("it starts")
        };
        let files: [_; 2] = tokio::join!(start(one), start(two)).into();
        let files: Vec<_> = files.into_iter().flatten().collect();
        assert_eq!(files.len(), usize::from(!is_given));
        let text = std::fs::read_to_string(files.first().unwrap_or(&file)).expect("it is read");
        for keys in [one, two] {
            assert!(holder(keys, text.trim()).await.is_ok());
            assert_eq!(keys.0.cache().len(), 1);
        }
    }
}

#[tokio::test]
async fn unknown_keys_share_lookups_and_new_keys_work_immediately() {
    let bed = bed().await;
    let (tables, nodes) = two_nodes().await;
    let other = opened(&bed.control, &bed.clock).await;
    other.0.peers.set(&nodes[1]);
    let invalid: Vec<String> = (0..100)
        .map(|number| KeyCodec::generate(false, [number; 2]).0)
        .collect();
    for refused in futures::future::join_all(invalid.iter().map(|key| holder(&other, key))).await {
        check_refused(refused, &codes::CALLER_UNKNOWN);
    }
    assert!((1..=2).contains(&other.0.checks.started.load(Ordering::SeqCst)));
    let made = bed.make(CallerRole::Viewer, None).await;
    tables.tables().bump_version(ControlSpace::Keys);
    assert!(holder(&other, &made.key).await.is_ok());
}
