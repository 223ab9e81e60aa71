//! Tests of the record of output folders. Each folder is recorded once, according to its initial contents. The record
//! stays small, can be moved, and is still read in its legacy format.

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::ports::sources::InputSources as _;
use anthill_documents::{FolderSources, SourceLimits};
use anthill_host::generated_files::{exclude_from_inputs, excluded_paths, job_config_path};

use super::*;

/// What is read in a folder, and what is left out of it as the program's own.
fn listed(data: &Path, input: &Path) -> (Vec<String>, Vec<String>) {
    let inputs = [InputSpec {
        path: input.to_owned(),
        include: Vec::new(),
        exclude: Vec::new(),
    }];
    let sources = FolderSources::open(&inputs, SourceLimits::default()).expect("the input exists");
    let sources = sources.without_generated(excluded_paths(data, &inputs).expect("the record is there"));
    let listing = sources.list().expect("the input is listed");
    let own = listing
        .skipped
        .into_iter()
        .filter(|file| file.reason == SkipReason::OwnOutput);
    (
        listing
            .documents
            .into_iter()
            .map(|document| document.path)
            .collect(),
        own.map(|file| file.path).collect(),
    )
}

/// A job with this goal over this folder.
fn asking(goal: &str, input: &Path) -> JobSpec {
    let spec = serde_json::json!({ "name": "ants", "goal": goal, "inputs": [{ "path": input }] });
    serde_json::from_value(spec).expect("a job")
}

fn own() -> &'static Bundle {
    bundles::default_bundle().bundle()
}

/// Writes a brief on "why?" that cites one file, and leaves it out of the record.
async fn write_brief(folder: &Path, cited: &str) {
    let citation = serde_json::json!({ "n": 1, "path": cited, "start": 0, "end": 8, "quote": "Because." });
    let brief = serde_json::json!({
        "question": "why?", "sections": [], "citations": [citation], "unused": [],
    });
    let files = results::result_files("ants", brief.to_string().as_bytes()).expect("a brief has files");
    export::write(folder, &files)
        .await
        .expect("the folder can be written");
}

/// Writes a result as a session does.
async fn write(data: &Path, folder: &Path, text: &str) {
    let outputs = Outputs::open(data).expect("there is a data directory");
    let target = outputs.target_for_new_job((&asking("why?", data), own()), Some(folder.to_owned()));
    let target = outputs
        .remember(target.expect("the record is there"), None)
        .await
        .expect("the folder is remembered");
    let files = [("brief.md".to_owned(), text.as_bytes().to_vec())];
    outputs
        .announce(&target, &files)
        .await
        .expect("nothing stands in the way");
    export::write(folder, &files)
        .await
        .expect("the folder can be written");
}

#[tokio::test]
async fn outputs_are_excluded_by_folder_or_by_file() {
    let place = tempfile::tempdir().expect("a folder");
    let [data, made, shared] = ["data", "made", "shared"].map(|name| place.path().join(name));
    for folder in [&data, &made, &shared] {
        fs::create_dir(folder).expect("a folder");
    }
    fs::write(shared.join("mine.md"), "Mine.\n").expect("a file");
    for folder in [&made, &shared, &made] {
        write(&data, folder, "Written.\n").await;
        fs::write(folder.join("extra.md"), "Extra.\n").expect("a file");
    }
    let (documents, own) = listed(&data, place.path());
    assert_eq!(documents, ["shared/extra.md", "shared/mine.md"]);
    assert_eq!(own, ["data", "made", "shared/brief.md"]);
    // Whoever names the folder wants what else is in it.
    let (documents, own) = listed(&data, &made);
    assert_eq!(
        (documents, own),
        (vec!["extra.md".to_owned()], vec!["brief.md".to_owned()])
    );
    let (documents, own) = listed(&data, &shared.join("brief.md"));
    assert_eq!((documents, own), (vec![], vec!["brief.md".to_owned()]));
    assert_eq!(record::read(&data).expect("the record").len(), 2);
    // What somebody has made of a result is theirs.
    fs::write(shared.join("brief.md"), "Written, and mended.\n").expect("a file");
    assert!(listed(&data, &shared).0.contains(&"brief.md".to_owned()));
}

#[tokio::test]
async fn config_path_is_remembered_while_the_file_exists() {
    let place = tempfile::tempdir().expect("a folder");
    let [data, results] = ["data", "results"].map(|name| place.path().join(name));
    for folder in [&data, &results] {
        fs::create_dir(folder).expect("a folder");
    }
    let file = place.path().join("my ants.toml");
    fs::write(&file, "").expect("a file");
    let job = JobId::new(1, 1);
    assert_eq!(job_config_path(job, &data), None);
    // The second process is given none, and does without it.
    for config in [Some(&*file), None] {
        let outputs = Outputs::open(&data).expect("there is a data directory");
        let outputs = outputs.configured(config);
        let target = outputs.target_for_new_job((&asking("why?", &data), own()), Some(results.clone()));
        outputs
            .remember(target.expect("the record can be read"), Some(job))
            .await
            .expect("it is remembered");
        assert_eq!(job_config_path(job, &data).as_ref(), Some(&file));
    }
    assert_eq!(job_config_path(JobId::new(1, 2), &data), None);
    fs::remove_file(&file).expect("it is there");
    assert_eq!(
        job_config_path(job, &data),
        None,
        "a command that names it would fail"
    );
}

#[tokio::test]
async fn deleted_folders_are_evicted_first() {
    let data = tempfile::tempdir().expect("a folder");
    let gone = |number: usize| OutputFolderRecord::new(PathBuf::from(format!("/gone/{number}")), true);
    let folders = (0..FOLDERS_MAX).map(gone).collect();
    fs::write(
        data.path().join(record::NAME),
        record::encode(&folders, data.path()),
    )
    .expect("the record");
    let folder = tempfile::tempdir().expect("a folder");
    write(data.path(), folder.path(), "Written.\n").await;
    let kept = record::read(data.path()).expect("the record");
    assert_eq!(kept.len(), 1, "what is gone holds nothing to leave out");
}

#[tokio::test]
async fn a_symlinked_folder_counts_as_its_target() {
    let place = tempfile::tempdir().expect("a folder");
    let [data, made, link] = ["data", "made", "link"].map(|name| place.path().join(name));
    for folder in [&data, &made] {
        fs::create_dir(folder).expect("a folder");
    }
    std::os::unix::fs::symlink(&made, &link).expect("a link");
    write(&data, &link, "Written.\n").await;
    let (documents, own) = listed(&data, place.path());
    assert_eq!(
        (documents, own),
        (vec![], vec!["data".to_owned(), "made".to_owned()])
    );
}

/// An older program kept a letter and an absolute path of each folder, and nothing else.
#[tokio::test]
async fn a_legacy_record_is_read() {
    let place = tempfile::tempdir().expect("a folder");
    let [data, made, shared] = ["data", "made", "shared"].map(|name| place.path().join(name));
    for folder in [&data, &made, &shared] {
        fs::create_dir(folder).expect("a folder");
        write_brief(folder, "a.md").await;
    }
    fs::write(shared.join("mine.md"), "Mine.\n").expect("a file");
    let old = format!("w{}\0f{}\0", made.display(), shared.display());
    fs::write(data.join(record::NAME), old).expect("the record");
    let (documents, own) = listed(&data, place.path());
    assert_eq!(documents, ["shared/mine.md"]);
    assert_eq!(own, ["data", "made", "shared/brief.json", "shared/brief.md"]);
    write(&data, &shared, "Written anew.\n").await;
    assert_eq!(listed(&data, place.path()).1, own);
}

/// An older program kept no contents, and whatever stood under the name of a result was taken for one.
#[tokio::test]
async fn edited_file_is_an_input_despite_a_legacy_record() {
    let place = tempfile::tempdir().expect("a folder");
    let [data, shared] = ["data", "shared"].map(|name| place.path().join(name));
    for folder in [&data, &shared] {
        fs::create_dir(folder).expect("a folder");
    }
    write_brief(&shared, "a.md").await;
    fs::write(shared.join("brief.md"), "My own words.\n").expect("a file");
    fs::write(data.join(record::NAME), format!("f{}\0", shared.display())).expect("the record");
    let (documents, _) = listed(&data, place.path());
    assert!(documents.contains(&"shared/brief.md".to_owned()), "{documents:?}");
}

#[tokio::test]
async fn a_job_keeps_its_output_folder_exclusively() {
    let place = tempfile::tempdir().expect("a folder");
    let [data, made] = ["data", "made"].map(|name| place.path().join(name));
    for folder in [&data, &made] {
        fs::create_dir(folder).expect("a folder");
    }
    let outputs = Outputs::open(&data).expect("a data directory");
    let target = outputs.target_for_new_job((&asking("why?", &data), own()), Some(made.clone()));
    let job = JobId::from_bytes([7; 16]);
    let target = outputs
        .remember(target.expect("there is no record yet"), Some(job))
        .await
        .expect("the folder is remembered");
    let known = outputs
        .target_for_known_job(job, (&asking("why?", &data), own()), None)
        .expect("the record is there");
    assert_eq!(
        known.folder.canonicalize().expect("a folder"),
        made.canonicalize().expect("a folder")
    );
    assert_eq!(known.question_hash, target.question_hash);
    let unknown =
        outputs.target_for_known_job(JobId::from_bytes([8; 16]), (&asking("why?", &data), own()), None);
    let unknown = unknown.expect("the record is there");
    assert_eq!(unknown.folder, results::default_folder("ants", 1));
}

/// Whoever removed the data directory and ran the same job again was told that its own result stood in the way.
#[tokio::test]
async fn unrecorded_result_for_the_same_question_is_replaced() {
    let place = tempfile::tempdir().expect("a folder");
    let [data, out] = ["data", "out"].map(|name| place.path().join(name));
    for folder in [&data, &out] {
        fs::create_dir(folder).expect("a folder");
    }
    fs::write(place.path().join("a.md"), "Because.\n").expect("a file");
    write_brief(&out, "a.md").await;
    let refused = |goal: &str, input: &Path| {
        let outputs = Outputs::open(&data).expect("there is no record yet");
        let target = outputs.target_for_new_job((&asking(goal, input), own()), Some(out.clone()));
        outputs.check(&target.expect("nothing is remembered")).is_err()
    };
    assert!(!refused("why?", place.path()));
    assert!(
        refused("how?", place.path()),
        "an answer to another question stays"
    );
    assert!(refused("why?", &data), "an answer from other files stays");
    fs::write(out.join("brief.md"), "My own words.\n").expect("a file");
    assert!(refused("why?", place.path()), "what somebody has changed stays");
}

/// Beside a daemon two commands may choose a folder at the same moment, for jobs of one name that ask different things.
#[test]
fn folder_claimed_by_another_job_is_not_taken() {
    let place = tempfile::tempdir().expect("a folder");
    let mut record = OutputRecord {
        data_dir: place.path().to_owned(),
        folders: VecDeque::new(),
        config: None,
    };
    let new = |record: &OutputRecord, goal: &str| {
        record.target_for_new_job(&asking(goal, place.path()), own(), None)
    };
    let mine = new(&record, "why?");
    let other = new(&record, "how?");
    assert_eq!(mine.folder, other.folder, "neither has it yet");
    let mut taken = OutputFolderRecord::new(resolve_links(&other.folder), true);
    let job = JobId::from_bytes([9; 16]);
    taken.jobs.push_back((job, other.question_hash));
    record.folders.push_back(taken);
    assert!(record.is_taken(&mine.folder, &mine));
    assert!(!record.is_taken(&other.folder, &other), "it is its own");
    assert_ne!(new(&record, "why?").folder, mine.folder);
    // A folder that a person has named is the one that is meant.
    let mut named = OutputTarget {
        chosen_for: None,
        ..mine.clone()
    };
    record.relocate_if_taken(&mut named).expect("nothing is made");
    assert_eq!(named.folder, mine.folder);
}

/// Changes of several commands at once are all kept.
#[test]
fn concurrent_writers_lose_no_entries() {
    const JOBS: u8 = 24;
    let place = tempfile::tempdir().expect("a folder");
    let data = place.path().join("data");
    let outputs = Outputs::open(&data).expect("it is made");
    let write = |number: u8| {
        let folder = place.path().join(number.to_string());
        fs::create_dir(&folder).expect("a folder");
        let spec = asking(&format!("why {number}?"), place.path());
        let target = outputs.target_for_new_job((&spec, own()), Some(folder));
        let target = target.expect("the record is whole at any time");
        let remembering = outputs.remember(target, Some(JobId::from_bytes([number; 16])));
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let written = runtime.expect("a runtime").block_on(remembering);
        written.expect("the change is kept");
    };
    std::thread::scope(|scope| {
        for number in 0..JOBS {
            let write = &write;
            scope.spawn(move || write(number));
        }
    });
    let known = record::read(&data.canonicalize().expect("a folder")).expect("the record");
    assert_eq!(known.len(), usize::from(JOBS));
}

/// What is sent to a daemon elsewhere holds neither the journal of this machine nor its results.
#[tokio::test]
async fn uploads_exclude_the_data_directory_and_results() {
    let place = tempfile::tempdir().expect("a folder");
    let data = place.path().join("da[ta] *");
    let made = place.path().join("results");
    for folder in [&data, &made] {
        fs::create_dir(folder).expect("a folder");
    }
    write(&data, &made, "Written.\n").await;
    fs::write(data.join("journal.md"), "Private.\n").expect("a file");
    fs::write(place.path().join("mine.md"), "Mine.\n").expect("a file");
    let sent = |path: &Path| {
        let input = InputSpec {
            path: path.to_owned(),
            include: Vec::new(),
            exclude: Vec::new(),
        };
        let inputs = exclude_from_inputs(&data, vec![input]).expect("the record is there");
        let sources = FolderSources::open(&inputs, SourceLimits::default()).expect("the globs are right");
        let documents = sources.list().expect("the input is listed").documents;
        let paths = documents.into_iter().map(|document| document.path);
        paths.collect::<Vec<_>>()
    };
    assert_eq!(sent(place.path()), ["mine.md"]);
    assert_eq!(sent(&data), [""; 0]);
}
