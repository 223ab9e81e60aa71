//! Takes the place of the `postgres` module in a build without the feature `cluster`. Its types have no values, because parsing a
//! database URL always fails.
#![allow(
    clippy::unused_async,
    clippy::needless_pass_by_value,
    reason = "the signatures are those of the real types"
)]

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::cluster::Coordinator;
use anthill_contracts::ports::control::AuditedControl;
use anthill_contracts::ports::files::FileStore;
use anthill_contracts::ports::knowledge::FactArchive;
use anthill_contracts::ports::store::StoreError;
use anthill_store::{Engine, LocalFileStore};

use crate::features;

pub const FORMAT_KEY: &str = "";

/// Returns the cluster's file store, on the given handle to the database.
pub type SharedFiles = Arc<dyn Fn(&Database) -> Arc<dyn FileStore> + Send + Sync>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabaseUrl {}

impl DatabaseUrl {
    pub fn parse_with(_: &str, _: BTreeMap<String, String>) -> Result<Self, UserError> {
        Err(features::missing("a PostgreSQL database", "cluster"))
    }

    #[must_use]
    pub const fn stored_in(self, _: &Path) -> Self {
        self
    }
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

#[derive(Clone)]
pub enum Database {}

impl Database {
    pub const fn new(url: &DatabaseUrl) -> Result<Self, StoreError> {
        match *url {}
    }
    #[must_use]
    pub const fn patient(&self) -> Self {
        match *self {}
    }
    pub const fn is_down(&self) -> bool {
        match *self {}
    }
    pub const fn make_prompt(&self) {}
    pub async fn migrate(&self) -> Result<(), StoreError> {
        match *self {}
    }
    pub async fn state(&self) -> Result<ServerState, StoreError> {
        match *self {}
    }
    pub async fn active_format(&self) -> Result<u8, StoreError> {
        match *self {}
    }
    pub async fn prepare_restored(&self, _: u8) -> Result<(), StoreError> {
        match *self {}
    }
    pub async fn adopt_format(&self, _: &RangeInclusive<u8>) -> Result<Vec<String>, StoreError> {
        match *self {}
    }
}

pub struct ServerState {
    pub version: String,
    database: Database,
}

impl ServerState {
    pub const fn check(&self) -> Result<(), StoreError> {
        match self.database {}
    }
    pub const fn warnings(&self) -> Vec<String> {
        match self.database {}
    }
}

pub const fn describe_metrics() {}

pub async fn check_finished(database: &Database) -> Result<(), StoreError> {
    match *database {}
}

pub fn control(database: &Database) -> Arc<dyn AuditedControl> {
    match *database {}
}

pub fn facts(database: &Database) -> Arc<dyn FactArchive> {
    match *database {}
}

pub fn files(database: &Database, cache: LocalFileStore) -> SharedFiles {
    match *database {}
}

pub fn journals(database: &Database, clock: Arc<dyn Clock>, node_name: &str) -> [Arc<dyn Engine>; 2] {
    match *database {}
}

pub fn coordinators(database: &Database, patient: &Database) -> [Arc<dyn Coordinator>; 2] {
    match *database {}
}
