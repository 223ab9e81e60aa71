//! Loads the embedding model that runs in this process: from a folder, or from a model hub through a cache in the data directory.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::knowledge::Embedder;
use tokio::task::spawn_blocking;

use self::files::{download, read};
use crate::config::Config;

#[cfg(feature = "embeddings")]
mod files;

#[cfg(not(feature = "embeddings"))]
mod files {
    use std::path::{Path, PathBuf};

    use super::LoadResult;

    pub(super) fn read(_: &Path) -> LoadResult {
        Err(crate::features::missing("an embedding model without a provider", "embeddings").into())
    }

    pub(super) async fn download(_: &str, folder: PathBuf) -> LoadResult {
        read(&folder)
    }
}

type LoadResult = Result<Arc<dyn Embedder>, Box<dyn Error + Send + Sync>>;

/// The location of the configured static model.
pub struct StaticModelSource {
    /// The user's folder, or the model's folder in the cache.
    pub folder: PathBuf,
    hub_name: Option<String>,
}

impl StaticModelSource {
    /// Returns `None` unless the configuration names an embedding model without a provider.
    pub fn from_config(config: &Config) -> Option<Self> {
        let embeddings = config.knowledge.embeddings.as_ref()?;
        let hub_name = embeddings.hub_name().map(str::to_owned);
        let folder = match &hub_name {
            Some(name) => config.data.dir.join("models").join(name),
            None => PathBuf::from(&embeddings.model),
        };
        embeddings.provider.is_none().then_some(Self { folder, hub_name })
    }

    /// Returns the model's name on the hub, if it is not in the cache yet.
    pub fn pending_download(&self) -> Option<&str> {
        self.hub_name.as_deref().filter(|_| !self.folder.exists())
    }

    /// Loads the model from its folder. Blocks, and never downloads.
    pub fn read(&self) -> Result<Arc<dyn Embedder>, UserError> {
        let remedy = match self.hub_name {
            Some(_) => "delete that folder to download the model again",
            None => {
                "set `knowledge.embeddings.model` to a Model2Vec folder or to OWNER/NAME on the Hugging Face Hub, \
                     or set `provider` for an embedding server"
            }
        };
        with_load_context(read(&self.folder), &self.folder.to_string_lossy(), remedy)
    }
}

/// Loads the configured static model, if there is one, and downloads it first if necessary.
pub async fn load(config: &Config) -> Result<Option<Arc<dyn Embedder>>, UserError> {
    let Some(source) = StaticModelSource::from_config(config) else {
        return Ok(None);
    };
    if let Some(name) = source.pending_download() {
        let remedy =
            "check `knowledge.embeddings.model` and the connection to the hub, or name a local folder";
        return with_load_context(download(name, source.folder.clone()).await, name, remedy).map(Some);
    }
    let loaded = spawn_blocking(move || source.read()).await;
    loaded
        .map_err(|error| UserError::new(&codes::DEFECT, error))?
        .map(Some)
}

fn with_load_context(loaded: LoadResult, model: &str, remedy: &str) -> Result<Arc<dyn Embedder>, UserError> {
    loaded.map_err(|error| {
        if let Some(problem) = error
            .downcast_ref::<UserError>()
            .filter(|problem| problem.code == &codes::FEATURE_MISSING)
        {
            return problem.clone();
        }
        let message = format!("cannot load the embedding model `{model}`: {error}; {remedy}");
        UserError::new(&codes::CONFIG_INVALID, message)
    })
}
