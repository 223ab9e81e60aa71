//! An application that pays three orders, each exactly once, wherever it is killed.
//!
//! ```sh
//! cargo run --example embedded    # kill it with `kill -9`, and start it again
//! ```
//!
//! Its bank is the file `payments.txt`, which accepts every payment, also a repeated one.

use std::io::Write as _;
use std::time::Duration;

use anthill::contracts::job::call::{CallState, EffectFinding, Resolution};
use anthill::contracts::ports::calls::CallFilter;
use anthill::{ApprovalVerdict, Context, Result, Runtime, StepEffect, Tool};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const BANK: &str = "payments.txt";

#[derive(Serialize, Deserialize, JsonSchema)]
struct Payment {
    order: u32,
}

async fn pay(payment: Payment) -> Result<()> {
    let line = format!("order {}\n", payment.order);
    let mut bank = std::fs::File::options().create(true).append(true).open(BANK)?;
    Ok(tokio::task::spawn_blocking(move || bank.write_all(line.as_bytes())).await??)
}

async fn clerk(context: Context, orders: Vec<u32>) -> Result<usize> {
    for order in orders.iter().copied() {
        context.tool::<()>("pay", Payment { order }).await?;
        let settle = |_| async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(())
        };
        context
            .step(StepEffect::Read, "settle", Payment { order }, settle)
            .await?;
    }
    Ok(orders.len())
}

/// Looks up the payments that were in flight when the process died.
async fn resolve_doubts(runtime: &Runtime) -> Result<()> {
    let in_doubt = CallFilter {
        state: Some(CallState::InDoubt),
        ..CallFilter::default()
    };
    for call in runtime.reads().calls(in_doubt).await? {
        let bank = tokio::fs::read_to_string(BANK).await.unwrap_or_default();
        let is_paid = bank.contains(&format!("order {}\n", call.arguments["order"]));
        let resolution = Resolution {
            finding: if is_paid {
                EffectFinding::Done
            } else {
                EffectFinding::Retry
            },
            result: is_paid.then(|| "null".to_owned()),
            because: format!("looked in {BANK}"),
        };
        runtime.control().resolve(call.row.call_id, resolution).await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let runtime = Runtime::builder(".anthill-embedded")
        .tool(Tool::write("pay", "Pays an order.", pay))
        .agent("clerk", clerk)
        .start()
        .await?;
    // With a key, a second start gets the job of the first.
    let job = runtime
        .submit_with("clerk", [1001, 1002, 1003], |job| {
            job.key = Some("today".to_owned());
        })
        .await?;
    job.next_approval().await?;
    resolve_doubts(&runtime).await?;
    while let Some(call) = job.next_approval().await? {
        job.decide(&call, ApprovalVerdict::Approve, "example").await?;
    }
    writeln!(std::io::stdout(), "paid {} orders", job.output::<usize>().await?)?;
    Ok(runtime.shutdown().await?)
}
