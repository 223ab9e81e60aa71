//! Starts one program in its sandbox.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::program::{Network, Permits, Process, Program, ProgramFiles, Variables};
use anthill_contracts::ports::workspace::{StartError, View};
use anthill_text::redact::Redactor;
use tokio::process::Command;
use tokio::runtime::Handle;

use crate::hint::Advisor;
use crate::keeper::MARK;
use crate::proxy::{self, Proxy};
use crate::running::{Belongings, Running};
use crate::sandbox::Places;
use crate::script::Script;
use crate::spawn::Spawned;
use crate::traces::{Duty, Insider, Traces};
use crate::{Host, PRIVATE, is_noexec, java, not_started, secrets};

/// The workspace in which a program runs.
#[derive(Clone, Copy)]
pub(crate) enum Site<'a> {
    /// No workspace.
    Bundle,
    /// A copy of a workspace, accessed at the copy's real path.
    Copy(&'a Path),
    View(&'a View),
}

impl Host {
    pub(crate) fn launch(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &Variables,
        site: Site<'_>,
    ) -> Result<Box<dyn Process>, StartError> {
        let name = program.argv.first().map_or("", String::as_str);
        let refused = |error: io::Error| not_started(&format!("`{name}`"), &error);
        let (folder, hold) = self.folders.lay_out(files).map_err(refused)?;
        let given = self.given(program).map_err(|detail| AgentFailure {
            reason: ReasonCode::SecretMissing,
            ..refused(io::Error::other(detail))
        })?;
        let marks = self.keeper.watch().map_err(refused)?;
        let scratch = self.scratches.make().map_err(refused)?;
        // The scratch directory's name makes the mark unique.
        let mark = format!("{marks}{}", scratch.name());
        let path = self.executable(name, &folder);
        let operand = program.argv.iter().skip(1).find_map(|word| files.files.get(word));
        let script = Script::of(&path, operand.map(Blob::bytes), |name| self.found(name));
        let executables: Vec<PathBuf> = script.interpreter.into_iter().chain([path.clone()]).collect();
        let (workspace, written) = match site {
            Site::Bundle => (None, Vec::new()),
            Site::Copy(directory) => (Some(directory), vec![directory.to_owned()]),
            Site::View(view) => (
                Some(&*view.path),
                vec![view.files.clone(), view.state.join(PRIVATE)],
            ),
        };
        let places = Places {
            bundle: &folder,
            scratch: scratch.path(),
            workspace,
            executables: &executables,
        };
        let mut command = self.command(program, &path, &places);
        command
            .envs(variables.iter().map(|(name, value)| (name.as_ref(), value)))
            .env(MARK, &mark)
            .envs(given.iter().map(|(name, value)| (name, value)));
        let hosts = announce_proxy(&mut command, &program.may.network, site);
        let sandbox = self.sandbox().map_err(refused)?;
        let mut advisor = Advisor::new(
            program.may.network.clone(),
            sandbox.holds(&program.may),
            script.flaw,
        );
        advisor.is_noexec = is_noexec(&path) || matches!(site, Site::Copy(copy) if is_noexec(copy));

        let started = if let Site::View(view) = site {
            let planned = sandbox.in_view(view, &program.may, &places, &mut command, |name| {
                Some(self.environment.get(name)?.into())
            });
            match planned.and_then(|spawner| spawner.spawn(&mut command, name)) {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    return Err(StartError::NoView(error.to_string()));
                }
                spawned => spawned.map(|spawned| (spawned, None)),
            }
        } else {
            command.env(java::OPTIONS, java::options(scratch.path(), &given));
            self.spawn_confined(command, name, &program.may, &places)
        };
        let (spawned, insider) = started.map_err(|error| refused(advisor.explain_start(error)))?;
        let proxy = spawned
            .listener
            .map(|listener| Proxy::start(listener, hosts, &self.network));
        let belongings = Belongings {
            keeper: Arc::clone(&self.keeper),
            warden: Arc::clone(&self.warden),
            redactor: Redactor::new(secrets(program, &given)),
            advisor,
            folder: hold,
            scratch,
            workspace: written,
            tasks: spawned.tasks,
            traces: Traces { mark, insider },
            proxy: proxy.transpose().map_err(refused)?,
        };
        let running = Running::new(spawned.child, &program.may, belongings);
        Ok(Box::new(running.map_err(refused)?))
    }

    /// Spawns a command from a thread that is under the same restrictions.
    fn spawn_confined(
        &self,
        mut command: Command,
        name: &str,
        may: &Permits,
        places: &Places<'_>,
    ) -> io::Result<(Spawned, Option<Insider>)> {
        let sandbox = self.sandbox()?;
        let runtime = Handle::current();
        let outside = self.keeper.shell().filter(|_| sandbox.holds_signals());
        let name = name.to_owned();
        sandbox.within(may, places, move |spawner| {
            let spawned = {
                let _within = runtime.enter();
                spawner.spawn(&mut command, &name)?
            };
            let (insider, duty) = outside.and_then(Insider::here).unzip();
            Ok(((spawned, insider), move || duty.map_or((), Duty::fulfil)))
        })
    }
}

/// Points a command at the proxy if it has a host list, and returns that list.
fn announce_proxy<'a>(command: &mut Command, network: &'a Network, site: Site<'_>) -> &'a [String] {
    let hosts = match network {
        Network::Hosts(hosts) if !hosts.is_empty() => hosts,
        _ => return &[],
    };
    proxy::announce(command);
    if network.has_endpoint() {
        proxy::announce_endpoint(command);
    }
    if matches!(site, Site::View(_)) {
        // A project's tests connect to their own local servers.
        let mut own = vec!["localhost", "127.0.0.1", "::1"];
        own.retain(|name| !hosts.iter().any(|host| host.contains(name)));
        command.envs(["NO_PROXY", "no_proxy"].map(|name| (name, own.join(","))));
    }
    hosts
}
