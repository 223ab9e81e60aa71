//! Tests of admission: the inputs, bundles and models that callers may use, the errors for all others, and uploads.

use std::fs;
use std::os::unix::fs::symlink;

use anthill_contracts::codes::Code;
use anthill_contracts::ports::identity::CallerRole;
use futures::TryStreamExt as _;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::boot;
use crate::config::{ServeConfig, TenantConfig};

struct Bed {
    folder: TempDir,
    intake: DaemonAdmission,
}

/// An operator that lists the folder `docs`, the bundle `work` and the script `calm`, and keeps the rest.
fn bed() -> Bed {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let write = |name: &str, text: &str| {
        fs::create_dir_all(path(name).parent().expect("a folder")).expect("it can be made");
        fs::write(path(name), text).expect("it can be written");
    };
    write("served/docs/ants.md", "Ants lay trails to their food.\n");
    write("served/docs/deep/bees.md", "Bees dance for each other.\n");
    write("served/docs/.git/config", "token\n");
    write("private/plan.md", "Nothing for callers.\n");
    symlink(path("private"), path("served/docs/out")).expect("a link");
    symlink(path("served/docs/.git"), path("served/docs/git")).expect("a link");
    symlink(path("served/docs/deep"), path("served/docs/bees")).expect("a link");
    write("work/bundle.toml", "name = \"work\"\n");
    write("work/roles/one.md", &role("scripted/calm"));
    let data = path("data");
    fs::create_dir(&data).expect("it can be made");
    let serve = ServeConfig {
        folders: [("docs".to_owned(), path("served/docs").into())].into(),
        bundles: [("work".to_owned(), path("work").into())].into(),
        ..ServeConfig::default()
    };
    let intake = DaemonAdmission {
        serve: LiveConfig::new(serve),
        scripts: ["calm".to_owned()].into(),
        files: DaemonFiles::open(&data, None).expect("it opens"),
        find_pushed: Arc::new(|_, _| Ok(None)),
        resources: None,
    };
    Bed { folder, intake }
}

fn role(model: &str) -> String {
    format!(
        "---\ndescription: Works.\nanthill:\n  input: none\n  output: text\n  models: [{model}]\n---\nDo it.\n"
    )
}

fn caller(tenant: Option<&str>) -> Caller {
    Caller {
        name: "key x".to_owned(),
        role: CallerRole::Developer,
        tenant: tenant.map(|name| name.parse().expect("a tenant")),
        is_owner: false,
        is_approver: false,
        evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
    }
}

/// A job that says this beside its name and goal.
fn spec(own: &Value) -> JobSpec {
    let mut spec = json!({ "name": "ants", "goal": "Where do ants go?" });
    for (key, value) in own.as_object().expect("an object") {
        spec[key] = value.clone();
    }
    serde_json::from_value(spec).expect("a job")
}

impl Bed {
    fn path(&self, name: &str) -> PathBuf {
        let full = self.folder.path().join(name);
        full.canonicalize().expect("it is there")
    }

    /// Changes what the operator has set.
    fn set(&self, change: impl FnOnce(&mut ServeConfig)) {
        let mut serve = ServeConfig::clone(&self.intake.serve.now());
        change(&mut serve);
        self.intake.serve.set(serve);
    }

    fn inbox(&self, caller: &Caller) -> Arc<dyn Uploads> {
        uploads_for_caller(self.intake.files.clone(), self.intake.serve.clone(), caller)
    }

    fn admit(&self, caller: &Caller, own: &Value) -> Result<JobSpec, UserError> {
        self.intake.admit(caller, spec(own))
    }

    /// Refused, with no word of where things lie.
    #[track_caller]
    fn refuse(&self, own: &Value, code: &Code) {
        let refused = self.admit(&caller(Some("web")), own).expect_err("it is refused");
        assert_eq!(refused.code, code, "{own}: {refused}");
        let place = self.folder.path().file_name().expect("a name").to_string_lossy();
        assert!(!refused.message.contains(&*place), "{own}: {refused}");
    }

    async fn send(&self, inputs: &Value) -> Result<Upload, UserError> {
        let inbox = self.inbox(&caller(Some("web")));
        inbox.take(pack(spec(&json!({ "inputs": inputs })).inputs)).await
    }
}

#[test]
fn the_owner_may_use_any_path() {
    let bed = bed();
    let owner = Caller::owner();
    let private = bed.path("private");
    let own = json!({ "inputs": [{ "path": private }], "bundle": private, "model": "scripted//a.toml", "tenant": "web" });
    let admitted = bed.admit(&owner, &own).expect("the owner may");
    let expected = JobSpec {
        submitter: Some("owner".to_owned()),
        ..spec(&own)
    };
    assert_eq!(admitted, expected);
    let listed = json!({ "inputs": [{ "path": "docs" }], "bundle": "work" });
    let admitted = bed.admit(&owner, &listed).expect("and any name");
    assert_eq!(admitted.inputs[0].path, bed.path("served/docs"));
    // A command in its own process says where a job comes from, and no file can.
    let forged = JobSpec {
        submitter: Some("key y".to_owned()),
        ..spec(&own)
    };
    assert_eq!(UnrestrictedAdmission.admit(&owner, forged), Ok(spec(&own)));
}

#[tokio::test]
async fn other_callers_may_use_only_configured_folders() {
    let bed = bed();
    for (named, expected) in [
        ("docs", "served/docs"),
        ("docs/", "served/docs"),
        ("docs/deep", "served/docs/deep"),
        ("docs/ants.md", "served/docs/ants.md"),
        ("docs/bees", "served/docs/deep"),
    ] {
        let own = json!({ "inputs": [{ "path": named, "include": ["*.md"] }], "submitter": "key y" });
        let admitted = bed.admit(&caller(Some("web")), &own).expect(named);
        assert_eq!(admitted.inputs[0].path, bed.path(expected), "{named}");
        assert_eq!(admitted.inputs[0].include, ["*.md"]);
        assert_eq!(admitted.submitter.as_deref(), Some("key x"));
    }
    for named in [
        "",
        "/",
        ".",
        "..",
        "../private",
        "docs/../docs",
        "docs/../../../private/plan.md",
        "docs//deep",
        "docs/./deep",
        "docs/.git",
        "docs/git",
        "docs/out",
        "docs/out/plan.md",
        "docs/missing",
        "docs\0",
        "other",
        "upload",
        "/etc",
    ] {
        bed.refuse(&json!({ "inputs": [{ "path": named }] }), &codes::INPUT_MISSING);
    }
    let by_path = json!({ "inputs": [{ "path": bed.path("served/docs") }] });
    let refused = bed.admit(&caller(None), &by_path);
    assert_eq!(refused.expect_err("it is a path").code, &codes::INPUT_MISSING);
    for named in [
        "upload/x",
        "upload/b3:00",
        &format!("upload/b3:{}", "0".repeat(64)),
    ] {
        bed.refuse(
            &json!({ "inputs": [{ "path": named }] }),
            &codes::UPLOAD_NOT_FOUND,
        );
    }
}

#[test]
fn inputs_of_a_remote_job_are_limited() {
    let bed = bed();
    let inputs = |number| json!({ "inputs": vec![json!({ "path": "docs" }); number] });
    let admitted = bed.admit(&caller(None), &inputs(INPUTS_MAX));
    assert_eq!(admitted.expect("they are taken").inputs.len(), INPUTS_MAX);
    bed.refuse(&inputs(INPUTS_MAX + 1), &codes::REQUEST_INVALID);
}

#[test]
fn the_callers_tenant_overrides_the_spec() {
    let bed = bed();
    let own = json!({ "tenant": "shop" });
    for (of, expected) in [(Some("web"), "web"), (None, "shop")] {
        let admitted = bed.admit(&caller(of), &own).expect("it may");
        assert_eq!(admitted.tenant.as_str(), expected);
    }
}

#[test]
fn tenant_callers_cannot_share_knowledge_publicly() {
    let bed = bed();
    let public = json!({ "knowledge": { "share": "public" } });
    bed.refuse(&public, &codes::CALLER_REFUSED);
    bed.admit(&caller(None), &public)
        .expect("it answers for all tenants");
    for share in ["private", "tenant", "group:7"] {
        let own = json!({ "knowledge": { "share": share } });
        bed.admit(&caller(Some("web")), &own).expect(share);
    }
}

#[test]
fn bundles_are_selected_by_configured_name() {
    let bed = bed();
    let admitted = bed.admit(&caller(None), &json!({ "bundle": "work" }));
    let folder = BundleRef::Folder(bed.folder.path().join("work"));
    assert_eq!(admitted.expect("it is listed").bundle, Some(folder));
    let address = format!("work@b3:{}", "0".repeat(64));
    for named in [&*address, "private", "work/", "../work", "/work", ""] {
        bed.refuse(&json!({ "bundle": named }), &codes::BUNDLE_INVALID);
    }
    fs::remove_file(bed.path("work/bundle.toml")).expect("it can be removed");
    fs::remove_file(bed.path("work/roles/one.md")).expect("it can be removed");
    bed.refuse(&json!({ "bundle": "work" }), &codes::BUNDLE_INVALID);
}

#[test]
fn pushed_bundles_resolve_per_tenant_after_configured_ones() {
    let mut bed = bed();
    let folder = tempfile::tempdir().expect("a folder");
    let pushed = folder.path().to_owned();
    fs::create_dir(pushed.join("roles")).expect("it can be made");
    fs::write(pushed.join("bundle.toml"), "name = \"notes\"\n").expect("it can be written");
    fs::write(pushed.join("roles/one.md"), role("scripted/calm")).expect("it can be written");
    let place = pushed.clone();
    bed.intake.find_pushed = Arc::new(move |tenant, _| Ok((tenant.as_str() == "web").then(|| place.clone())));
    let bundle_of = |tenant: &str, name: &str| {
        let admitted = bed.admit(&caller(Some(tenant)), &json!({ "bundle": name }));
        admitted.map(|spec| spec.bundle).map_err(|problem| problem.code)
    };
    let found = Ok(Some(BundleRef::Folder(pushed.clone())));
    assert_eq!(bundle_of("web", "notes"), found);
    assert_eq!(bundle_of("shop", "notes"), Err(&codes::BUNDLE_INVALID));
    assert_ne!(bundle_of("web", "work"), found, "a listed one comes first");
    fs::write(pushed.join("roles/one.md"), role("scripted//etc/passwd")).expect("it can be written");
    assert_eq!(bundle_of("web", "notes"), Err(&codes::MODEL_UNKNOWN));
}

/// A script is a file, which the provider would open by its path.
#[test]
fn only_configured_scripts_can_be_models() {
    let bed = bed();
    for (own, wrong) in [
        (
            json!({ "model": "scripted/calm" }),
            json!({ "model": "scripted//etc/passwd" }),
        ),
        (
            json!({ "routing": { "models": ["a/b", "scripted/calm"] } }),
            json!({ "routing": { "models": ["a/b", "scripted/../calm"] } }),
        ),
        (
            json!({ "review": { "model": "scripted/calm" } }),
            json!({ "review": { "model": "scripted/wild" } }),
        ),
    ] {
        bed.admit(&caller(None), &own).expect("it is listed");
        bed.refuse(&wrong, &codes::MODEL_UNKNOWN);
    }
    fs::write(bed.path("work/roles/one.md"), role("scripted//etc/passwd")).expect("it can be written");
    bed.refuse(&json!({ "bundle": "work" }), &codes::MODEL_UNKNOWN);
}

/// The operator limits a tenant, and not only the callers who have a key of it.
#[test]
fn tenant_limits_apply_to_every_submitter() {
    let bed = bed();
    bed.set(|serve| {
        let tenant = TenantConfig {
            models: vec!["a/b".to_owned()],
            jobs_max: Some(3),
            ..TenantConfig::default()
        };
        serve.tenants.insert("web".parse().expect("a tenant"), tenant);
    });
    for whose in [caller(Some("web")), caller(None), Caller::owner()] {
        let admit = |own: &Value| bed.admit(&whose, own);
        admit(&json!({ "tenant": "web", "model": "a/b" })).expect("it may");
        for own in [
            json!({ "tenant": "web" }),
            json!({ "tenant": "web", "model": "a/c" }),
            json!({ "tenant": "web", "model": "a/b", "review": { "model": "a/c" } }),
            // Its role names a model of its own.
            json!({ "tenant": "web", "model": "a/b", "bundle": "work" }),
        ] {
            let refused = admit(&own).expect_err("it may not");
            assert_eq!(refused.code, &codes::MODEL_UNKNOWN, "{own}: {refused}");
            assert!(refused.message.contains("`web` may use: a/b"), "{refused}");
        }
    }
    let jobs_max = |tenant: &str| bed.intake.jobs_max(&tenant.parse().expect("a tenant"));
    assert_eq!((jobs_max("web"), jobs_max("shop")), (Some(3), None));
}

/// A job elsewhere reads the same documents under the same names as one here.
#[tokio::test]
async fn an_upload_has_the_same_documents_as_local_inputs() {
    let bed = bed();
    let write = |name: &str, bytes: &[u8]| {
        let path = bed.folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be made");
        fs::write(path, bytes).expect("it can be written");
    };
    write("twin/docs/wasps.md", b"Wasps make paper.\n");
    write("twin/docs/draft.md", b"Wasps make noise.\n");
    write("twin/docs/wing.png", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR");
    let long = format!("{}/{}.md", "n".repeat(120), "m".repeat(120));
    write(&format!("long/{long}"), b"A long name.\n");
    let docs = json!({ "path": bed.path("served/docs") });
    let twin =
        json!({ "path": bed.path("twin/docs"), "include": ["*.md", "*.png"], "exclude": ["draft.md"] });
    for (inputs, expected) in [
        (json!([docs]), vec!["ants.md", "deep/bees.md"]),
        (
            json!([{ "path": bed.path("served/docs/ants.md") }]),
            vec!["ants.md"],
        ),
        (
            json!([docs, twin]),
            vec!["docs/ants.md", "docs/deep/bees.md", "docs~2/wasps.md"],
        ),
        (json!([{ "path": bed.path("long") }]), vec![&*long]),
    ] {
        let upload = bed.send(&inputs).await.expect("it is taken in");
        assert_eq!(upload.files, expected.len() as u64);
        let sent = json!({ "inputs": [{ "path": upload.path }] });
        let admitted = bed.admit(&caller(Some("web")), &sent).expect("it is there");
        let sources = boot::open_sources(&admitted, &bed.path("data")).expect("they open");
        let listing = sources.list().expect("they are listed");
        let names: Vec<&str> = listing.documents.iter().map(|found| &*found.path).collect();
        assert_eq!(names, expected);
        let foreign = bed.admit(&caller(Some("shop")), &sent);
        assert_eq!(
            foreign.expect_err("it is of another tenant").code,
            &codes::UPLOAD_NOT_FOUND
        );
    }
}

#[tokio::test]
async fn packing_errors_match_those_of_local_inputs() {
    let bed = bed();
    fs::create_dir(bed.folder.path().join("empty")).expect("it can be made");
    let missing = bed.folder.path().join("missing");
    for (path, code) in [
        (bed.path("empty"), &codes::INPUT_EMPTY),
        (missing, &codes::INPUT_MISSING),
    ] {
        let refused = bed.send(&json!([{ "path": path }])).await;
        assert_eq!(refused.expect_err("it is refused").code, code);
    }
}

/// An operator may list a folder in which the data directory lies.
#[tokio::test]
async fn configured_folders_never_expose_uploads() {
    let bed = bed();
    let sent = bed.send(&json!([{ "path": bed.path("served/docs") }])).await;
    assert_eq!(sent.expect("it is taken in").files, 2);
    bed.set(|serve| {
        serve.folders.insert("all".to_owned(), bed.path("").into());
    });
    for named in ["all/data/uploads", "all/data/uploads/web"] {
        bed.refuse(&json!({ "inputs": [{ "path": named }] }), &codes::INPUT_MISSING);
    }
    let above = json!({ "inputs": [{ "path": "all" }] });
    let admitted = bed.admit(&caller(Some("shop")), &above).expect("it is listed");
    let sources = boot::open_sources(&admitted, &bed.path("data")).expect("they open");
    let found = sources.list().expect("they are listed").documents;
    assert!(
        found.iter().any(|found| found.path == "served/docs/ants.md"),
        "{found:?}"
    );
    assert!(
        !found.iter().any(|found| found.path.contains("uploads")),
        "{found:?}"
    );
}

/// Sends an archive in these parts.
async fn sent(bed: &Bed, parts: ArchiveStream) -> Result<Upload, UserError> {
    let inbox = bed.inbox(&caller(None));
    inbox.take(parts).await
}

#[tokio::test]
async fn an_incomplete_archive_is_rejected() {
    let bed = bed();
    let inputs = spec(&json!({ "inputs": [{ "path": bed.path("served/docs") }] })).inputs;
    let whole: Vec<u8> = pack(inputs).try_concat().await.expect("it is packed");
    let half = whole[..whole.len() / 2].to_vec();
    let broken = [Ok(half.clone()), Err(io::Error::other("the line is cut"))];
    let refused = sent(&bed, stream::iter(broken).boxed())
        .await
        .expect_err("it is refused");
    assert_eq!(refused.code, &codes::REQUEST_INVALID);
    assert!(refused.message.contains("the line is cut"), "{refused}");
    let refused = sent(&bed, stream::iter([Ok(half)]).boxed()).await;
    assert_eq!(refused.expect_err("it is refused").code, &codes::REQUEST_INVALID);
    let letters = whole
        .chunks(700)
        .map(|part| Ok(part.to_vec()))
        .collect::<Vec<_>>();
    let upload = sent(&bed, stream::iter(letters).boxed()).await;
    assert_eq!(upload.expect("the whole is taken in").files, 2);
}

#[tokio::test]
async fn concurrent_uploads_are_limited() {
    let bed = bed();
    let tenant = TenantId::default();
    let places: Vec<_> = std::iter::from_fn(|| bed.intake.files.local.try_acquire_permits(&tenant)).collect();
    let refused = sent(&bed, stream::pending().boxed()).await;
    assert_eq!(refused.expect_err("there is no place").code, &codes::SERVER_BUSY);
    drop(places);
    let refused = sent(&bed, stream::empty().boxed()).await;
    assert_eq!(refused.expect_err("it is empty").code, &codes::REQUEST_INVALID);
}

#[test]
fn long_names_are_truncated_in_errors() {
    let longest = "n".repeat(SHOWN_CHARS_MAX);
    assert_eq!(display_path(Path::new(&longest)), longest);
    assert_eq!(
        display_path(Path::new(&format!("{longest}n"))).chars().count(),
        SHOWN_CHARS_MAX
    );
}

#[test]
fn readmission_fails_once_the_tenant_loses_access() {
    let only = |tenant: &str| Some([tenant.parse().expect("a tenant")].into());
    for is_bundle in [false, true] {
        let bed = bed();
        let admitted = bed.admit(
            &caller(Some("web")),
            &json!({ "inputs": [{ "path": "docs/deep" }] }),
        );
        let job = JobSpec {
            bundle: Some(BundleRef::Kept {
                name: "work".to_owned(),
                address: anthill_contracts::digest::Digest::of(b"work"),
            }),
            ..admitted.expect("the folder is open")
        };
        for (tenant, expected) in [("web", None), ("shop", Some(&codes::CALLER_REFUSED))] {
            bed.set(|serve| {
                let table = if is_bundle {
                    &mut serve.bundles
                } else {
                    &mut serve.folders
                };
                for entry in table.values_mut() {
                    entry.tenants = only(tenant);
                }
            });
            assert_eq!(
                bed.intake.readmit(&job).err().map(|problem| problem.code),
                expected
            );
        }
    }
}
