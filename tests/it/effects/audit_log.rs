//! The audit log's hash chain and the permission `approver`, through the command line.

use rusqlite::Connection;

use crate::cli::workplace;
use crate::served::rig::Served;

#[test]
fn deleted_entry_fails_verification() {
    let served = Served::start("");
    served.key("ci", "developer", "web");
    served.key("board", "viewer", "shop");
    let verify = ["audit", "verify"];
    let trail = served.place.run(["audit", "verify", "--json"]).json()["trail"].take();
    assert_eq!(
        (&trail["entries"], &trail["flaws"]),
        (&3.into(), &serde_json::json!([]))
    );
    assert!(trail["head"].is_string(), "{trail}");

    let control = Connection::open(served.place.path(".anthill/control.db")).expect("it opens");
    assert_eq!(
        control.execute("DELETE FROM audit WHERE tenant = 'web'", []),
        Ok(1)
    );
    drop(control);
    let message = served.place.run(verify).refused(4, "AH0204");
    assert!(message.contains("tenant `web`"), "{message}");

    served.key("later", "viewer", "web");
    let (place, _) = served.stop();
    let message = place.run(verify).refused(4, "AH0204");
    assert!(message.contains("tenant `web`"), "{message}");
}

#[test]
fn an_approver_key_is_created_with_a_flag_and_listed() {
    let place = workplace();
    let made = place.run(["key", "create", "finance", "--approver"]);
    made.ok();
    let keys = place.run(["key", "list", "--json"]).json();
    let key = &keys["keys"][0];
    assert_eq!((&key["role"], &key["approver"]), (&"viewer".into(), &true.into()));
    let caller = format!("approvers = [\"key {}\"]", key["id"].as_str().expect("an id"));
    assert!(made.stderr().contains(&caller), "{}", made.stderr());
    assert!(place.run(["key", "list"]).ok().contains("viewer+approver"));

    let rejected = place.run(["key", "create", "finance", "--role", "approver"]);
    assert_eq!(rejected.exit(), Some(2));
    assert!(
        rejected.stderr().contains("use `--approver`"),
        "{}",
        rejected.stderr()
    );
}
