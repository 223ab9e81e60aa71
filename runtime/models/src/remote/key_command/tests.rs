//! Real commands, on a clock that the test sets.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::Timestamp;
use anthill_kit::wait::wait_for;
use futures::future::join_all;
use tempfile::TempDir;

use super::*;
use crate::config::ProviderKind;

/// A command that counts its runs in `$n`, and the time in seconds.
struct Bed {
    command: KeyCommand,
    folder: TempDir,
    seconds: AtomicU64,
}

impl Clock for Bed {
    fn now(&self) -> Timestamp {
        Timestamp(0)
    }

    fn mono(&self) -> Duration {
        Duration::from_secs(self.seconds.load(Ordering::Relaxed))
    }
}

impl Bed {
    fn new(script: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let script = format!(
            "cd '{}'; echo >> runs; n=$(wc -l < runs); {script}",
            folder.path().display()
        );
        let config = ProviderConfig {
            key_command: vec!["sh".to_owned(), "-c".to_owned(), script],
            ..ProviderConfig::new(ProviderKind::Openai)
        };
        Self {
            command: KeyCommand::new("test", &config),
            folder,
            seconds: AtomicU64::new(0),
        }
    }

    async fn key_at(&self, seconds: u64) -> Result<String, String> {
        self.seconds.store(seconds, Ordering::Relaxed);
        let key = self.command.key(self).await?;
        Ok(key.headers["authorization"]
            .to_str()
            .expect("text")
            .replace("Bearer ", ""))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).expect("the command wrote it")
    }
}

#[tokio::test]
async fn requests_share_one_run_and_one_renewal() {
    let bed = Bed::new("echo key$n");
    let keys = join_all((0..20).map(|_| bed.key_at(0))).await;
    assert_eq!(keys, vec![Ok("key1".to_owned()); 20]);
    assert_eq!(bed.key_at(299).await.as_deref(), Ok("key1"));
    let keys = join_all((0..2).map(|_| bed.key_at(300))).await;
    assert_eq!(keys, [Ok("key2".to_owned()), Ok("key1".to_owned())]);

    let rejected = bed.command.key(&bed).await.expect("a key");
    for _ in 0..2 {
        bed.command.discard(&rejected);
        assert_eq!(bed.key_at(300).await.as_deref(), Ok("key3"));
    }
    bed.command.force_renewal();
    assert_eq!(bed.key_at(300).await.as_deref(), Ok("key4"));
}

#[tokio::test]
async fn a_key_outlasts_failed_renewals_until_it_expires() {
    let bed = Bed::new(r#"[ $n -le 2 ] && echo "{\"access_token\": \"key$n\", \"expires_in\": 100}""#);
    for (seconds, key, runs) in [
        (0, "key1", 1),
        (74, "key1", 1),
        (75, "key2", 2),
        (150, "key2", 3),
        (159, "key2", 3),
    ] {
        assert_eq!(bed.key_at(seconds).await.as_deref(), Ok(key), "{seconds}");
        assert_eq!(bed.read("runs").len(), runs, "{seconds}");
    }
    let keys = join_all((0..20).map(|_| bed.key_at(175))).await;
    assert!(keys.iter().all(Result::is_err));
    assert_eq!(bed.read("runs").len(), 4);
}

#[tokio::test]
async fn errors_name_the_problem_and_never_the_output() {
    for (script, expected) in [
        ("echo hush; echo hush >&2; exit 3", "exit status: 3"),
        ("true", "printed no key"),
        ("echo Your key is hush", "printed no key"),
        (r#"echo '{"token":"hush"}'"#, "printed no key"),
        (
            r#"echo '{"access_token":"hush","expires_in":-1}'"#,
            "printed no key",
        ),
        ("yes hush", "more than 65536 bytes"),
    ] {
        let problem = Bed::new(script).key_at(0).await.expect_err(script);
        assert!(
            problem.contains(expected) && !problem.contains("hush"),
            "{problem}"
        );
    }
}

#[tokio::test]
async fn a_command_that_hangs_is_killed_with_its_children() {
    let mut bed = Bed::new("sleep 60 & echo $! > child; wait");
    bed.command.config.connect_timeout = Millis(1000);
    assert!(
        bed.key_at(0)
            .await
            .is_err_and(|problem| problem.contains("`connect_timeout`"))
    );
    let arguments = format!("/proc/{}/cmdline", bed.read("child").trim());
    wait_for("the child to end", || {
        fs::read(&arguments).unwrap_or_default().is_empty().then_some(())
    });
}
