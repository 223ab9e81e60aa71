//! The Rust library, as an application uses it.

use std::path::Path;
use std::sync::{Arc, Mutex};

use anthill::config::{Config, Overrides};
use anthill::{Builder, Job, Runtime, Tool, UserError};
use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

mod agents;
mod example;
mod settings;
mod writes;

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Order {
    order: u32,
}

/// The orders that a tool or a step was run with.
#[derive(Clone, Default)]
struct Shop(Arc<Mutex<Vec<u32>>>);

impl Shop {
    /// Notes an order, and returns the number of all.
    fn note(&self, order: u32) -> usize {
        let mut orders = self.0.lock().expect("a lock");
        orders.push(order);
        orders.len()
    }

    fn orders(&self) -> Vec<u32> {
        self.0.lock().expect("a lock").clone()
    }

    fn tool(&self) -> Tool {
        let shop = self.clone();
        Tool::write("pay", "Pays an order.", move |Order { order }| {
            shop.note(order);
            async move { Ok(order) }
        })
    }
}

/// Prepares a runtime whose policy allows every write.
fn builder(place: &Workplace, model: Option<&ModelServer>) -> Builder {
    place.write("policy.toml", "default = \"allow\"\n");
    let provider = model.map(|model| model.config(Protocol::Openai, ""));
    let file = place.write(
        "library.toml",
        provider.unwrap_or_default() + "[policy]\nfile = \"policy.toml\"\n",
    );
    let config = Config::load(Some(Path::new(&file)), Overrides::default()).expect("a configuration");
    let builder = Runtime::builder(place.path(".anthill")).config(config);
    if model.is_some() {
        builder.model("fake/m")
    } else {
        builder
    }
}

async fn submitted(runtime: &Runtime, agent: &str, input: impl Serialize) -> Job {
    runtime.submit(agent, input).await.expect("it is accepted")
}

async fn failure(job: &Job) -> UserError {
    job.output::<serde_json::Value>()
        .await
        .expect_err("it does not succeed")
}
