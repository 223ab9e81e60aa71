//! Unpacks a data directory written by an earlier release, for use by one test.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anthill_kit::cli::Workplace;
use anthill_kit::extent::extent;
use anthill_kit::wait::wait_for;
use flate2::read::GzDecoder;
use serde_json::Value;

/// The releases that have files in `tests/compat/`, oldest first.
pub(super) const RELEASES: [&str; 4] = ["393d53f", "a1f324c", "643af24e", "7d53fa65"];

/// The data directories in `tests/compat/`: one for each release, and one for each later format.
const FIXTURES: [&str; 24] = [
    "393d53f",
    "a1f324c",
    "journal-5",
    "journal-6",
    "knowledge-2",
    "journal-7",
    "journal-8",
    "journal-9",
    "journal-10",
    "knowledge-3",
    "journal-11",
    "643af24e",
    "journal-12",
    "journal-13",
    "journal-14",
    "journal-15",
    "journal-16",
    "journal-17",
    "journal-18",
    "journal-19",
    "journal-20",
    "7d53fa65",
    "journal-21",
    "journal-22",
];

/// Returns the fixtures of the releases and of the current format. A full run adds the formats between them.
pub(crate) fn fixtures() -> impl Iterator<Item = &'static str> {
    let is_usual = |name: &&str| RELEASES.contains(name) || FIXTURES.last() == Some(name);
    FIXTURES
        .into_iter()
        .filter(move |name| extent(is_usual(name), true))
}

/// Configuration under which a daemon removes nothing of a fixture, however old that is.
pub(crate) const RETENTION: &str =
    "[serve.keep]\njobs = \"100years\"\nuploads = \"100years\"\naudit = \"100years\"\n";

/// The directory whose absolute path the journals store.
const SHARED: &str = "/tmp/anthill-fixture";

/// A new job on the same documents. It uses no knowledge, so nothing in its output is random.
const JOB: &str = r#"
name = "new"
goal = "What moves the sea?"
inputs = [{ path = "/tmp/anthill-fixture/documents" }]
knowledge = { use = false }
"#;

/// Returns the path of a file in `tests/compat/`.
pub(super) fn compat_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/compat")
        .join(name)
}

/// Unpacks the fixture of a release into a workplace, and adds `job.toml`.
pub(crate) fn unpack(place: Workplace, release: &str) -> Workplace {
    let archive = File::open(compat_file(&format!("{release}.tar.gz"))).expect("the release has a fixture");
    let unpacked = tar::Archive::new(GzDecoder::new(archive)).unpack(place.path(""));
    unpacked.expect("the fixture unpacks");
    place.write("job.toml", JOB);
    // Another user may have created a directory and not yet opened it to others.
    wait_for("write access to /tmp/anthill-fixture", || {
        publish_documents().ok()
    });
    place
}

/// Returns JSON that the release printed of its fixture.
pub(crate) fn listed(place: &Workplace, name: &str) -> Value {
    serde_json::from_str(&place.read(format!("listed/{name}.json"))).expect("the release printed JSON")
}

/// Returns the id of the fixture's job of this name.
pub(crate) fn job_id(place: &Workplace, name: &str) -> String {
    let listed = listed(place, "jobs");
    let mut jobs = listed["jobs"].as_array().expect("a list of jobs").iter();
    let job = jobs
        .find(|job| job["name"] == name)
        .expect("the fixture has the job");
    job["job_id"].as_str().expect("a job has an id").to_owned()
}

/// Puts the documents where the journals expect them. All test runs on a machine share them: any user may replace a file, and does
/// so atomically, only when it is missing or differs.
fn publish_documents() -> io::Result<()> {
    let documents = Path::new(SHARED).join("documents");
    for directory in [Path::new(SHARED), documents.as_path()] {
        if fs::create_dir(directory).is_ok() {
            fs::set_permissions(directory, Permissions::from_mode(0o777))?;
        }
    }
    for source in fs::read_dir(compat_file("documents"))? {
        let source = source?;
        let content = fs::read(source.path())?;
        let target = documents.join(source.file_name());
        if fs::read(&target).ok().as_ref() != Some(&content) {
            let mut draft = tempfile::NamedTempFile::new_in(SHARED)?;
            draft.write_all(&content)?;
            draft.as_file().set_permissions(Permissions::from_mode(0o644))?;
            draft.persist(target)?;
        }
    }
    Ok(())
}
