//! The needs of jobs, and whether a node meets them.

use std::fs;

use anthill_contracts::digest::Blob;
use anthill_contracts::ports::services::JobAdmission as _;
use anthill_models::ModelsConfig;
use anthill_store::{SqliteStore, StoreOptions};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::boot;
use crate::config::{LiveConfig, ServedDirectory};
use crate::services::admission::DaemonAdmission;
use crate::services::files::DaemonFiles;

const DIGEST: &str = "b3:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

/// A node with a key for `openai` only, and the bundle `work`, whose roles ask `anthropic` and start `sh`.
fn node() -> (TempDir, DaemonAdmission) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    fs::create_dir_all(path("work/roles")).expect("a folder");
    for (name, text) in [
        ("work/bundle.toml", "name = \"work\"\n"),
        (
            "work/roles/one.md",
            "---\nanthill:\n  input: none\n  models: [anthropic/small]\n  checks: [{program: [sh]}]\n---\nDo it.\n",
        ),
    ] {
        fs::write(path(name), text).expect("a file");
    }
    let of_web = ServedDirectory {
        tenants: Some(["web".parse().expect("a tenant")].into()),
        ..path("work").into()
    };
    let folders = [
        ("docs", path("work").into()),
        ("gone", path("gone").into()),
        ("own", of_web),
    ];
    let serve = ServeConfig {
        folders: folders.map(|(name, entry)| (name.to_owned(), entry)).into(),
        bundles: [("work".to_owned(), path("work").into())].into(),
        ..ServeConfig::default()
    };
    let config = ModelsConfig {
        scripts: [("calm".to_owned(), path("calm.toml"))].into(),
        ..ModelsConfig::default()
    };
    let keys = Arc::new(|variable: &str| (variable == "OPENAI_API_KEY").then(|| "key".to_owned()));
    let models = Registry::new(
        config,
        keys,
        boot::clock(),
        Arc::new(anthill_brief::extract::answer),
    );
    let store = SqliteStore::open(&path("data"), boot::clock(), StoreOptions::default());
    let equipment = NodeResources::new(
        Arc::new(models.expect("valid")),
        Arc::new(store.expect("it opens")),
        Arc::new(bundles::program_host(&path("data"))),
    );
    let intake = DaemonAdmission {
        serve: LiveConfig::new(serve),
        scripts: Resources::new(),
        files: DaemonFiles::open(&path("data"), None).expect("it opens"),
        find_pushed: Arc::new(|_, _| Ok(None)),
        resources: Some(equipment),
    };
    (folder, intake)
}

fn needs(intake: &DaemonAdmission, mut job: Value) -> Vec<String> {
    (job["name"], job["goal"], job["tenant"]) = (json!("sea"), json!("Why?"), json!("web"));
    Vec::from_iter(intake.needs(&serde_json::from_value(job).expect("a job")))
}

#[test]
fn a_new_job_needs_its_folders_paths_bundle_and_providers() {
    let (_folder, intake) = node();
    let migrated = format!("/old/uploads/web/{}/a.md", &DIGEST[3..]);
    let paths = [
        "docs/deep",
        "/srv/texts",
        &format!("upload/{DIGEST}"),
        &format!("upload@shop/{DIGEST}"),
        &migrated,
    ];
    let inputs = paths.map(|path| json!({ "path": path }));
    let job = json!({ "inputs": inputs, "model": "openai/small" });
    assert_eq!(
        needs(&intake, job),
        ["folder:docs@web", "path:/srv/texts", "provider:openai"]
    );
    let job = json!({ "bundle": "work", "model": "scripted/calm" });
    assert_eq!(
        needs(&intake, job),
        [
            "bundle:work@web",
            "program:sh",
            "provider:anthropic",
            "script:calm"
        ]
    );
    assert_eq!(needs(&intake, json!({ "bundle": "other" })), ["bundle:other@web"]);
    assert_eq!(
        needs(&intake, json!({ "bundle": "/srv/work" })),
        ["path:/srv/work"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_journaled_job_needs_programs_and_prices_but_no_bundle() {
    let (folder, intake) = node();
    let roles = bundles::open(&folder.path().join("work")).expect("a bundle");
    let body = Blob::new(serde_json::to_vec(roles.bundle()).expect("it is data"));
    let job = json!({ "bundle": format!("work@{}", body.digest()), "model": "openai/small", "budget": { "usd": 1 } });
    let equipment = intake.resources.as_ref().expect("a node");
    equipment
        .roles_cache
        .lock()
        .expect("a lock")
        .insert(body.digest(), roles);
    let expected = [
        "price:anthropic/small",
        "price:openai/small",
        "program:sh",
        "provider:anthropic",
        "provider:openai",
    ];
    assert_eq!(needs(&intake, job), expected);
}

#[test]
fn a_draft_needs_only_its_read_tools_secrets() {
    let (folder, intake) = node();
    let write = |name: &str, text: &str| {
        let path = folder.path().join("work").join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, text).expect("a file");
    };
    let common = "description = \"A tool.\"\narguments = \"any\"\n";
    write("contracts/any.json", r#"{"type": "object"}"#);
    write(
        "tools/look.toml",
        &format!(
            "{common}effect = \"read\"\nprogram = [\"sh\"]\nsecrets = {{ TOKEN = \"file:/run/look\" }}\n"
        ),
    );
    write(
        "tools/pay.toml",
        &format!(
            "{common}effect = \"irreversible\"\nurl = \"https://pay.example/\"\nhosts = [\"pay.example\"]\nheaders = {{ Authorization = \"env:PAY\" }}\n"
        ),
    );
    let secrets = |draft: bool| {
        let mut needs = needs(
            &intake,
            json!({ "bundle": "work", "model": "scripted/calm", "draft": draft }),
        );
        needs.retain(|need| need.starts_with("secret:"));
        needs
    };
    assert_eq!(secrets(false), ["secret:env:PAY", "secret:file:/run/look"]);
    assert_eq!(secrets(true), ["secret:file:/run/look"]);
}

#[test]
fn met_needs_follow_the_current_configuration() {
    let (folder, intake) = node();
    let is_met = |need: &str| !intake.met([need.to_owned()].into()).is_empty();
    let path = for_path(folder.path());
    for (met, unmet) in [
        ("folder:docs@shop", "folder:gone@shop"),
        ("folder:own@web", "folder:own@shop"),
        ("bundle:work@web", "bundle:docs@web"),
        ("provider:openai", "provider:anthropic"),
        ("script:calm", "script:wild"),
        ("program:sh", "program:not-installed"),
        ("program:sh", "program:sh@2"),
        ("price:builtin/extract", "price:openai/unknown"),
        (&path, &format!("{path}/gone")),
    ] {
        assert!(is_met(met) && !is_met(unmet), "{met}, {unmet}");
    }
    intake.serve.set(ServeConfig::default());
    let models = &intake.resources.as_ref().expect("a node").models;
    models.change(ModelsConfig::default()).expect("valid");
    assert!(!is_met("folder:docs@shop") && !is_met("script:calm"));
}
