//! Multi-process fleets: each node of a world runs in its own process and is linked to the others, as daemons are.
//!
//! The nodes run in lockstep: a round starts once every node has received the others' earlier writes. A busy machine
//! therefore slows an experiment without changing its results. Rounds are not timed by the clock, because that would
//! measure the machine. Nodes report to this process over their standard streams, one JSON object per line.

pub mod node;

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use anthill_signals::facts::fact::OriginStream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::Progress;
use crate::fleet::{Trace, World, Yield};

/// The argument with which this program is a node.
pub const NODE: &str = "--node";

/// How far streams of facts have come.
type Heads = Vec<(OriginStream, u64)>;

/// What a node is told first.
#[derive(Debug, Serialize, Deserialize)]
struct Birth {
    world: World,
    seed: u64,
    number: usize,
    /// Where its certificate is kept.
    folder: PathBuf,
    /// The address of the first node, and a token for it; `None` for the first node itself.
    entry: Option<(String, String)>,
    /// How many others are to join at it.
    others: usize,
}

/// What it answers when the others can reach it.
#[derive(Debug, Serialize, Deserialize)]
struct Address {
    address: String,
    tokens: Vec<String>,
}

/// What it is told of each round.
#[derive(Debug, Serialize, Deserialize)]
struct Round {
    number: usize,
    /// What it must have before it begins.
    heads: Heads,
}

/// What it answers behind the round.
#[derive(Debug, Serialize, Deserialize)]
struct Lived {
    /// What it has written so far.
    heads: Heads,
    came_to: Yield,
}

/// Lives through the worlds of these seeds, one after the other, with a process for each node. `program` becomes a node by
/// [`NODE`].
pub fn live(
    program: &Path,
    world: &World,
    seeds: u32,
    first: u64,
    progress: Progress<'_>,
) -> Result<Vec<Trace>, String> {
    let seeds = u64::from(seeds);
    let traces = (0..seeds).map(|done| {
        let trace = live_one(program, world, first + done)?;
        progress(done + 1, seeds);
        Ok(trace)
    });
    traces.collect()
}

fn live_one(program: &Path, world: &World, seed: u64) -> Result<Trace, String> {
    let mut fleet = Fleet {
        program,
        folder: tempfile::tempdir().map_err(told)?,
        nodes: Vec::new(),
        address: None,
        tokens: Vec::new(),
        heads: Heads::new(),
    };
    for _ in 0..world.nodes {
        fleet.grow(world, seed)?;
    }
    let mut trace = Trace::default();
    for round in 0..world.rounds() {
        let late = world.join.filter(|join| join.at == round);
        for _ in 0..late.map_or(0, |join| join.nodes) {
            fleet.grow(world, seed)?;
        }
        let lived = fleet.live(round)?;
        let (all, late) = lived.split_at(world.nodes);
        trace.note(sum(all), (!late.is_empty()).then(|| sum(late)));
    }
    Ok(trace)
}

fn sum(yields: &[Yield]) -> Yield {
    let mut all = Yield::default();
    for one in yields {
        all.count(*one);
    }
    all
}

/// What has gone wrong, in words.
fn told(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// The processes. They end when it is dropped, before their folder goes.
struct Fleet<'a> {
    nodes: Vec<Process>,
    program: &'a Path,
    /// Where the first node takes links, and tokens for those that are still to join.
    address: Option<String>,
    tokens: Vec<String>,
    heads: Heads,
    folder: TempDir,
}

impl Fleet<'_> {
    /// Has one more node join.
    fn grow(&mut self, world: &World, seed: u64) -> Result<(), String> {
        let number = self.nodes.len();
        let is_first = self.address.is_none();
        let late = world.join.map_or(0, |join| join.nodes);
        let birth = Birth {
            world: world.clone(),
            seed,
            number,
            folder: self.folder.path().join(format!("node-{number}")),
            entry: self.address.clone().zip(self.tokens.pop()),
            others: if is_first { world.nodes + late - 1 } else { 0 },
        };
        let mut process = Process::start(self.program)?;
        process.tell(&birth)?;
        let Address { address, tokens } = process.hear()?;
        self.address.get_or_insert(address);
        self.tokens.extend(tokens);
        self.nodes.push(process);
        Ok(())
    }

    /// Has all nodes live through a round, each when it has what the others have written before.
    fn live(&mut self, number: usize) -> Result<Vec<Yield>, String> {
        let round = Round {
            number,
            heads: std::mem::take(&mut self.heads),
        };
        for node in &mut self.nodes {
            node.tell(&round)?;
        }
        let mut yields = Vec::with_capacity(self.nodes.len());
        for node in &mut self.nodes {
            let Lived { heads, came_to } = node.hear()?;
            self.heads.extend(heads);
            yields.push(came_to);
        }
        Ok(yields)
    }
}

/// The process of a node.
struct Process {
    child: Child,
    said: BufReader<ChildStdout>,
}

impl Process {
    fn start(program: &Path) -> Result<Self, String> {
        let mut command = Command::new(program);
        command.arg(NODE).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(told)?;
        let said = child.stdout.take().expect("its output is piped");
        Ok(Self {
            child,
            said: BufReader::new(said),
        })
    }

    fn tell(&mut self, what: &impl Serialize) -> Result<(), String> {
        let line = serde_json::to_string(what).map_err(told)?;
        let input = self.child.stdin.as_mut().expect("its input is piped");
        writeln!(input, "{line}").map_err(told)
    }

    fn hear<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let mut line = String::new();
        self.said.read_line(&mut line).map_err(told)?;
        if line.is_empty() {
            return Err("a node exited early".to_owned());
        }
        serde_json::from_str(&line).map_err(told)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It ends with its input.
        drop(self.child.stdin.take());
        // How it has ended changes nothing: what it had to say was heard.
        let _ = self.child.wait();
    }
}
