//! The demo's project: its folder, its tickets, and the job of each node.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::text_file;

use super::{FILES, demo_error};
use crate::{bundles, document};

/// Maximum number of tickets, which keeps the demo short.
const TICKETS_MAX: usize = 40;

/// Maximum size of the tickets file, so that each job can read its half of the tickets in one tool call.
const TICKETS_BYTES_MAX: u64 = 12_000;

pub(super) struct DemoProject {
    dir: PathBuf,
    tickets: Vec<String>,
}

impl DemoProject {
    /// Writes the project to `dir` if that is missing or empty, and reads the tickets.
    pub(super) fn open(dir: &Path, tickets: Option<&Path>) -> Result<Self, UserError> {
        let given = tickets.map(read_tickets).transpose()?;
        if fs::read_dir(dir).map_or(true, |mut entries| entries.next().is_none()) {
            for (name, text) in FILES {
                write(&dir.join(name), text.as_bytes())?;
            }
        } else if !["job.toml", "tools/refund.toml"]
            .iter()
            .all(|name| dir.join(name).is_file())
        {
            let message = format!(
                "`{}` has other files than the demo's project: name a new folder",
                dir.display()
            );
            return Err(UserError::new(&codes::USAGE, message));
        }
        Ok(Self {
            dir: dir.to_owned(),
            tickets: given.map_or_else(|| read_tickets(&dir.join("tickets.txt")), Ok)?,
        })
    }

    /// Returns a job for each half of the tickets. The jobs run on a copy of the project in which the refund
    /// tool calls the demo's shop.
    pub(super) fn jobs(
        &self,
        scratch: &Path,
        shop: SocketAddr,
        learns: bool,
    ) -> Result<[JobSpec; 2], UserError> {
        let copy = scratch.join("support");
        let mut files = bundles::valid_files(&self.dir)?;
        let refund = FILES
            .iter()
            .find(|(name, _)| *name == "tools/refund.toml")
            .map_or("", |(_, text)| text);
        let definition = refund.split("program =").next().unwrap_or_default();
        let refund = format!("{definition}url = \"http://{shop}/refunds\"\nhosts = [\"{shop}\"]\n");
        files.insert("tools/refund.toml".to_owned(), refund.into_bytes());
        for (name, bytes) in &files {
            write(&copy.join(name), bytes)?;
        }
        let mut spec: JobSpec = document::load(&self.dir.join("job.toml"), &codes::SPEC_MISSING)?;
        spec.bundle = Some(BundleRef::Folder(copy));
        spec.model = "demo/stand-in"
            .parse()
            .map_err(|error| demo_error("name its model", &error))?;
        spec.knowledge.used &= learns;
        let job = |day: &str, tickets: &[String]| {
            let path = scratch.join(day).join("tickets.txt");
            write(&path, (tickets.join("\n") + "\n").as_bytes())?;
            let inputs = serde_json::from_value(serde_json::json!([{ "path": path }]));
            Ok::<_, UserError>(JobSpec {
                name: day.to_owned(),
                inputs: inputs.map_err(|error| demo_error("name its tickets", &error))?,
                ..spec.clone()
            })
        };
        let (first, second) = self.tickets.split_at(self.tickets.len().div_ceil(2));
        Ok([job("monday", first)?, job("tuesday", second)?])
    }
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), UserError> {
    let written = fs::create_dir_all(path.parent().unwrap_or(path)).and_then(|()| fs::write(path, bytes));
    written.map_err(|error| {
        UserError::new(
            &codes::OUTPUT_NOT_WRITABLE,
            format!("cannot write `{}`: {error}", path.display()),
        )
    })
}

/// Returns the tickets of a file, each as one line. They must be distinct, because the demo identifies them
/// by their text.
fn read_tickets(path: &Path) -> Result<Vec<String>, UserError> {
    let invalid = |why: &dyn std::fmt::Display| {
        UserError::new(
            &codes::USAGE,
            format!("cannot read tickets from `{}`: {why}", path.display()),
        )
    };
    let expected = format!(
        "the demo takes 2 to {TICKETS_MAX} different tickets in up to {TICKETS_BYTES_MAX} bytes; use `anthill run` for others"
    );
    if fs::metadata(path).map_err(|error| invalid(&error))?.len() > TICKETS_BYTES_MAX {
        return Err(invalid(&expected));
    }
    let text = text_file::decode(fs::read(path).map_err(|error| invalid(&error))?)
        .map_err(|error| invalid(&error))?;
    let mut lines: Vec<String> = text.split(['\n', '\r']).map(str::to_owned).collect();
    if path
        .extension()
        .is_some_and(|ending| ending.eq_ignore_ascii_case("csv"))
    {
        let records = csv::ReaderBuilder::new()
            .flexible(true)
            .from_reader(text.as_bytes())
            .into_records();
        let rows = records.map(|record| record.map(|cells| Vec::from_iter(&cells).join(" ")));
        lines = rows.collect::<Result<_, _>>().map_err(|error| invalid(&error))?;
    }
    let mut tickets = Vec::new();
    for line in lines
        .iter()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
    {
        if tickets.contains(&line) {
            return Err(invalid(&format!(
                "`{line}` occurs twice; remove one, or number them"
            )));
        }
        if !line.is_empty() {
            tickets.push(line);
        }
    }
    if !(2..=TICKETS_MAX).contains(&tickets.len()) {
        return Err(invalid(&expected));
    }
    Ok(tickets)
}
