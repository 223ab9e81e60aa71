//! Runs a provider's `key_command` and caches its key.
//!
//! The command's output never appears in an error or a log: even its standard error may contain a key.

use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use super::key::Key;
use crate::config::ProviderConfig;

/// The age at which a key without a stated lifetime is renewed.
const RENEW_AFTER: Duration = Duration::from_mins(5);

/// The delay before retrying a failed renewal. The old key stays in use meanwhile.
const RETRY_AFTER: Duration = Duration::from_secs(10);

const OUTPUT_BYTES_MAX: u64 = 64 * 1024;

/// A provider's key command and its cached key.
pub(super) struct KeyCommand {
    provider: String,
    config: ProviderConfig,
    state: Mutex<KeyCommandState>,
    /// Held while the command runs.
    run_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct KeyCommandState {
    cached: Option<CachedKey>,
    /// The number of finished runs.
    runs: u64,
    /// The outcome of the latest run, for the requests that waited for it.
    outcome: Option<Result<Arc<Key>, String>>,
}

/// A key, with its renewal and expiry times on the monotonic clock.
#[derive(Clone)]
struct CachedKey {
    key: Arc<Key>,
    renew_at: Duration,
    expires_at: Duration,
}

/// A running command. Dropping it kills its process group, unless the command has exited.
struct KeyCommandChild(Child);

impl KeyCommand {
    pub(super) fn new(provider: &str, config: &ProviderConfig) -> Self {
        Self {
            provider: provider.to_owned(),
            config: config.clone(),
            state: Mutex::default(),
            run_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the key, running the command if needed. When renewal is due, one request runs the command while the
    /// others keep using the cached key.
    pub(super) async fn key(&self, clock: &dyn Clock) -> Result<Arc<Key>, String> {
        let runs = self.state().runs;
        let _turn = match self.unexpired_key(clock) {
            Some(cached) if clock.mono() < cached.renew_at => return Ok(cached.key),
            Some(cached) => match self.run_lock.try_lock() {
                Ok(turn) => turn,
                Err(_) => return Ok(cached.key),
            },
            None => self.run_lock.lock().await,
        };
        let shared = self.outcome_after(runs);
        if let Some(outcome) = shared {
            return outcome;
        }
        let renewed = self.run(clock).await.or_else(|problem| {
            let old = self.unexpired_key(clock).ok_or_else(|| problem.clone())?;
            tracing::warn!(provider = %self.provider, problem, "cannot renew a provider's key; using the previous one");
            Ok::<_, String>(CachedKey {
                renew_at: clock.mono() + RETRY_AFTER,
                ..old
            })
        });
        let mut state = self.state();
        state.cached = renewed.clone().ok();
        state.runs += 1;
        state.outcome.insert(renewed.map(|cached| cached.key)).clone()
    }

    /// Forgets a rejected key, unless another request has replaced it already.
    pub(super) fn discard(&self, rejected: &Arc<Key>) {
        self.state()
            .cached
            .take_if(|cached| Arc::ptr_eq(&cached.key, rejected));
    }

    /// Makes the next request renew the key.
    pub(super) fn force_renewal(&self) {
        if let Some(cached) = &mut self.state().cached {
            cached.renew_at = Duration::ZERO;
        }
    }

    fn state(&self) -> MutexGuard<'_, KeyCommandState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unexpired_key(&self, clock: &dyn Clock) -> Option<CachedKey> {
        self.state()
            .cached
            .clone()
            .filter(|cached| clock.mono() < cached.expires_at)
    }

    /// Returns the outcome of the latest run if more than `runs` runs have finished.
    fn outcome_after(&self, runs: u64) -> Option<Result<Arc<Key>, String>> {
        let state = self.state();
        state.outcome.clone().filter(|_| state.runs > runs)
    }

    async fn run(&self, clock: &dyn Clock) -> Result<CachedKey, String> {
        let started = clock.mono();
        let limit = self.config.connect_timeout.duration();
        let output = tokio::time::timeout(limit, capture_output(&self.config.key_command)).await;
        let output = output
            .map_err(|_| format!("`key_command` did not finish within {limit:?}; see `connect_timeout`"))??;
        let (token, lifetime) = parse_token(&output)
            .ok_or("`key_command` printed no key: expected the key alone, or JSON with `access_token` and `expires_in`")?;
        Ok(CachedKey {
            key: Arc::new(Key::new(&self.config, Some(token))?),
            renew_at: started.saturating_add(lifetime.map_or(RENEW_AFTER, |lifetime| lifetime / 4 * 3)),
            expires_at: started.saturating_add(lifetime.unwrap_or(Duration::MAX)),
        })
    }
}

impl Drop for KeyCommandChild {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            // The group may have exited already.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs a command without a shell, and returns its standard output.
async fn capture_output(words: &[String]) -> Result<Vec<u8>, String> {
    let (program, arguments) = words.split_first().ok_or("`key_command` is empty")?;
    let failed =
        |error: std::io::Error| format!("cannot run `key_command`: {error}; check the path of its program");
    let mut command = Command::new(program);
    command.args(arguments).process_group(0);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut running = KeyCommandChild(command.spawn().map_err(failed)?);
    let mut pipe = running
        .0
        .stdout
        .take()
        .expect("it is piped")
        .take(OUTPUT_BYTES_MAX + 1);
    let mut output = Vec::new();
    pipe.read_to_end(&mut output).await.map_err(failed)?;
    if pipe.limit() == 0 {
        return Err(format!(
            "`key_command` printed more than {OUTPUT_BYTES_MAX} bytes: have it print only the key"
        ));
    }
    let status = running.0.wait().await.map_err(failed)?;
    if !status.success() {
        return Err(format!(
            "`key_command` failed ({status}): run it as anthill's user to see its error"
        ));
    }
    Ok(output)
}

/// Parses a bare key, or an OAuth token response with the key's lifetime.
fn parse_token(output: &[u8]) -> Option<(String, Option<Duration>)> {
    let mut token = str::from_utf8(output).ok()?.trim().to_owned();
    let mut lifetime = None;
    if token.starts_with('{') {
        let response: Value = serde_json::from_str(&token).ok()?;
        response["access_token"].as_str()?.clone_into(&mut token);
        if let Some(seconds) = response.get("expires_in") {
            // Azure writes the number as a string.
            let seconds = seconds.as_f64().or_else(|| seconds.as_str()?.parse().ok())?;
            lifetime = Some(Duration::try_from_secs_f64(seconds).ok()?);
        }
    }
    let is_word = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_word.then_some((token, lifetime))
}

#[cfg(test)]
mod tests;
