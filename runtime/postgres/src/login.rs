//! Opens connections, rereading the credentials from the URL's file, the password file and the certificate files each
//! time.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::ports::store::StoreError;
use deadpool_postgres::{ConfigConnectImpl, Connect};
use futures::future::BoxFuture;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_postgres::config::Host;
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;
use tracing::warn;

use crate::failure::unusable;
use crate::url::DatabaseUrl;

/// Opens a pool's connections. Clones share their state.
#[derive(Clone)]
pub(crate) struct Connector(Arc<ConnectorInner>);

struct ConnectorInner {
    url: DatabaseUrl,
    latest: Mutex<LatestLogin>,
}

/// The last usable login settings, and the error if rereading the files has failed since.
struct LatestLogin {
    login: Login,
    problem: Option<StoreError>,
}

/// The settings of one connection attempt.
#[derive(Clone)]
struct Login {
    config: Config,
    tls: MakeRustlsConnect,
}

impl Connector {
    /// Reads the credentials, and fails if they are unusable.
    pub(crate) fn new(url: &DatabaseUrl) -> Result<Self, StoreError> {
        let latest = LatestLogin {
            login: Login::read(url)?,
            problem: None,
        };
        Ok(Self(Arc::new(ConnectorInner {
            url: url.clone(),
            latest: Mutex::new(latest),
        })))
    }
}

impl Connect for Connector {
    fn connect(&self, _: &Config) -> BoxFuture<'_, Result<(Client, JoinHandle<()>), tokio_postgres::Error>> {
        Box::pin(async move {
            let shared = Arc::clone(&self.0);
            // This fails only while the runtime shuts down.
            let _ = spawn_blocking(move || shared.refresh()).await;
            let Login { config, tls } = self.0.login();
            let driver = ConfigConnectImpl { tls };
            driver.connect(&config).await
        })
    }
}

impl ConnectorInner {
    fn login(&self) -> Login {
        self.latest
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .login
            .clone()
    }

    /// Rereads the files. If they are unusable, the last login stays in effect, because a rotation may be half done.
    fn refresh(&self) {
        let read = self.current_url().and_then(|url| Login::read(&url));
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        match read {
            Ok(login) => *latest = LatestLogin { login, problem: None },
            Err(error) if latest.problem.as_ref() == Some(&error) => {}
            Err(error) => {
                warn!(database = %self.url, %error, "cannot renew the database credentials; using the previous ones");
                latest.problem = Some(error);
            }
        }
    }

    fn current_url(&self) -> Result<DatabaseUrl, StoreError> {
        // A pipe can be read only once.
        let Some(file) = self
            .url
            .file
            .as_deref()
            .filter(|file| file.is_file() || !file.exists())
        else {
            return Ok(self.url.clone());
        };
        let text = read_file(file)?;
        let url = DatabaseUrl::parse_with(text.trim_start_matches('\u{feff}'), self.url.variables.clone())?;
        // Reject another server or database, because open connections would keep writing to the old one.
        if !url.servers().eq(self.url.servers())
            || url.config.get_hostaddrs() != self.url.config.get_hostaddrs()
            || url.database() != self.url.database()
        {
            return Err(unusable(format!(
                "`{}` now names another server or database, {url}: restart the node to use it",
                file.display()
            )));
        }
        Ok(url)
    }
}

impl Login {
    fn read(url: &DatabaseUrl) -> Result<Self, StoreError> {
        let mut config = url.config.clone();
        if config.get_password().is_none() {
            let lines = match (&url.passfile, url.variables.get("HOME")) {
                (Some(file), _) => read_file(file)?,
                (None, Some(home)) => read_file(&Path::new(home).join(".pgpass")).unwrap_or_default(),
                (None, None) => String::new(),
            };
            if let Some(password) = find_password(&lines, url) {
                config.password(password);
            }
        }
        Ok(Self {
            config,
            tls: url.tls.connector()?,
        })
    }
}

fn read_file(file: &Path) -> Result<String, StoreError> {
    fs::read_to_string(file).map_err(|error| unusable(format!("cannot read `{}`: {error}", file.display())))
}

/// Looks up a password in lines of `HOST:PORT:DATABASE:USER:PASSWORD`. The driver has one password for all hosts, so
/// the first host with a matching line decides.
fn find_password(lines: &str, url: &DatabaseUrl) -> Option<String> {
    let database = url.database().unwrap_or_default();
    let user = url.config.get_user().unwrap_or_default();
    url.servers().find_map(|(host, port)| {
        let port = port.to_string();
        let is_host = |field: &str| match host {
            Host::Tcp(name) => field == name,
            Host::Unix(folder) => field == "localhost" || Path::new(field) == folder,
        };
        let mut entries = lines
            .lines()
            .filter(|line| !line.starts_with('#'))
            .map(split_fields);
        entries.find_map(|entry| {
            let [of_host, rest @ ..] = entry.get(..4)? else {
                return None;
            };
            let mut others = rest.iter().zip([port.as_str(), database, user]);
            let is_match = (of_host == "*" || is_host(of_host))
                && others.all(|(field, wanted)| field == "*" || field == wanted);
            entry.get(4).filter(|_| is_match).cloned()
        })
    })
}

/// Splits a line at its colons. A backslash escapes the next character.
fn split_fields(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(letters.next().unwrap_or(letter)),
            _ => field.push(letter),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests;
