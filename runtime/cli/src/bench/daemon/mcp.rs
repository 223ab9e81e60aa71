//! `bench mcp`: the daemon's CPU time for a call to a running stdio server, compared with a call of a built-in tool.
//!
//! Every job first makes one call to start its server. A third kind of job makes only that call, and its time
//! is subtracted from both measurements. The server's own time is not counted.

use std::iter::repeat_n;

use anthill_contracts::fault::UserError;
use serde::Serialize;
use serde_json::json;

use super::{DaemonOptions, KnowledgeBenchDaemon, write_fixture};
use crate::bench::chat::ChatServer;
use crate::bench::{SampleSpread, write_tree};

/// Calls per job.
const CALLS: u32 = 20;

/// A role's script that calls the tool named in its goal, and fails if any call fails.
const CALLER_SCRIPT: &str = r#"read -r task
tool=${task#*\"goal\":\"} && tool=${tool%%\"*} && calls=0
echo '{"tool":{"name":"mcp__s__list","args":{}}}' && read -r result
while [ "$tool" != none ] && [ $((calls += 1)) -le "$1" ]; do
    printf '{"tool":{"name":"%s","args":{"prefix":"%s"}}}\n' "$tool" "$calls"
    read -r result
    case $result in *'"ok":true'*) ;; *) echo "$result" >&2 && exit 1 ;; esac
done
echo '{"finish":"done"}'
"#;

const SERVER_SCRIPT: &str = r#"while read -r line; do
    case $line in
    *server/discover*) result='"supportedVersions":["2026-07-28"],"capabilities":{"tools":{}},"ttlMs":0,"cacheScope":"private"' ;;
    *tools/list*) result='"tools":[{"name":"list","inputSchema":{"type":"object"}}],"ttlMs":0,"cacheScope":"private"' ;;
    *tools/call*) result='"content":[{"type":"text","text":"no files"}]' ;;
    *) continue ;;
    esac
    id=${line#*\"id\":}
    printf '{"jsonrpc":"2.0","id":%s,"result":{"resultType":"complete",%s}}\n' "${id%%,*}" "$result"
done
"#;

/// The cost of a call, including its step in the journal.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct McpCost {
    /// `mcp`.
    pub bench: &'static str,
    /// Jobs of each kind per repetition.
    pub n: usize,
    /// The daemon's CPU time per call of a server's `read` tool.
    pub cpu_ms_per_call: SampleSpread,
    /// The CPU time per call of the built-in `list_files`.
    pub built_in_cpu_ms_per_call: SampleSpread,
    /// The ratio of an MCP call's CPU time to a built-in call's, per repetition.
    pub ratio_to_built_in: SampleSpread,
}

/// Runs the bench.
pub async fn mcp(options: &DaemonOptions) -> Result<McpCost, UserError> {
    let folder = write_fixture(options, &ChatServer::start(1).await?)?;
    let role = format!(
        "---\ntools: [list_files, mcp__s]\nanthill:\n  run: {{program: [sh, programs/caller.sh, \"{CALLS}\"]}}\n---\n"
    );
    let servers = json!({ "mcpServers": { "s": { "command": "sh", "args": ["programs/server.sh"] } } });
    let tool = json!({ "effect": "read", "description": "", "arguments": { "type": "object" } });
    let files = [
        ("bundle/roles/agent.md", &*role),
        ("bundle/programs/caller.sh", CALLER_SCRIPT),
        ("bundle/programs/server.sh", SERVER_SCRIPT),
        ("bundle/.mcp.json", &servers.to_string()),
        (
            "bundle/mcp.lock.json",
            &json!({ "servers": { "s": { "list": tool } } }).to_string(),
        ),
    ];
    write_tree(folder.path(), &files)?;
    let subject = KnowledgeBenchDaemon::start(&options.program, folder.path(), "data").await?;
    let cpu_ms = |tool: &str| subject.measure_cpu_ms(repeat_n(tool.to_owned(), options.common.n));
    let mut turns = Vec::new();
    for _ in 0..=options.common.repetitions {
        let none = cpu_ms("none").await?;
        let costs = [cpu_ms("mcp__s__list").await?, cpu_ms("list_files").await?];
        let [server, built_in] = costs.map(|cost| (cost - none) / f64::from(CALLS));
        turns.push([server, built_in, server / built_in]);
    }
    subject.daemon.kill().await?;
    // The first repetition is a warm-up.
    let figure = |index: usize| SampleSpread::of(turns[1..].iter().map(|turn| turn[index]).collect());
    Ok(McpCost {
        bench: "mcp",
        n: options.common.n,
        cpu_ms_per_call: figure(0),
        built_in_cpu_ms_per_call: figure(1),
        ratio_to_built_in: figure(2),
    })
}
