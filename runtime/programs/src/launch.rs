//! Starts one program in its sandbox.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::program::{
    Network, OWN_LOGIN_VARIABLE, Permits, Process, Program, ProgramEnv, ProgramFiles, ROLE_VARIABLE,
    TASK_VARIABLE,
};
use anthill_contracts::ports::workspace::{SandboxView, StartError};
use anthill_text::redact::Redactor;
use tokio::process::Command;
use tokio::runtime::Handle;

use crate::hint::FailureAdvisor;
use crate::proxy::{self, Proxy};
use crate::reaper::MARK;
use crate::running::{ProgramResources, SandboxedProcess};
use crate::sandbox::ProgramPaths;
use crate::script::ScriptInfo;
use crate::spawn::SpawnedChild;
use crate::traces::{Insider, InsiderLoop, ProcessTraces};
use crate::{PRIVATE_DIR, ProgramHost, is_noexec, java, secrets, start_failure};

/// The workspace in which a program runs.
#[derive(Clone, Copy)]
pub(crate) enum LaunchSite<'a> {
    /// No workspace.
    Bundle,
    /// A copy of a workspace, which the program sees at the copy's own path instead of the project's.
    Copy(&'a Path),
    View(&'a SandboxView),
}

impl ProgramHost {
    pub(crate) fn launch(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
        site: LaunchSite<'_>,
    ) -> Result<Box<dyn Process>, StartError> {
        let name = program.argv.first().map_or("", String::as_str);
        let refused = |error: io::Error| start_failure(&format!("`{name}`"), &error);
        let (folder, hold) = self.bundle_dirs.prepare(files).map_err(refused)?;
        let given = self.requested_variables(program).map_err(|detail| AgentFailure {
            reason: ReasonCode::SecretMissing,
            ..refused(io::Error::other(detail))
        })?;
        let marks = self.reaper.ensure_running().map_err(refused)?;
        let scratch = self.scratches.create().map_err(refused)?;
        // The scratch directory's name makes the program's `MARK` value unique.
        let mark = format!("{marks}{}", scratch.name());
        let path = self.executable(name, &folder);
        let operand = program.argv.iter().skip(1).find_map(|word| files.files.get(word));
        let script = ScriptInfo::inspect(&path, operand.map(Blob::bytes), |name| self.lookup_program(name));
        let executables: Vec<PathBuf> = script.interpreter.into_iter().chain([path.clone()]).collect();
        let (workspace, written) = match site {
            LaunchSite::Bundle => (None, Vec::new()),
            LaunchSite::Copy(directory) => (Some(directory), vec![directory.to_owned()]),
            LaunchSite::View(view) => (
                Some(&*view.path),
                vec![view.files.clone(), view.state.join(PRIVATE_DIR), view.site_home()],
            ),
        };
        let places = ProgramPaths {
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
        let hosts = configure_proxy(&mut command, &program.may.network, site, variables);
        let sandbox = self.sandbox().map_err(refused)?;
        let mut advisor = FailureAdvisor::new(
            program.may.network.clone(),
            sandbox.enforcement(&program.may),
            script.problem,
        );
        advisor.is_noexec = is_noexec(&path) || matches!(site, LaunchSite::Copy(copy) if is_noexec(copy));

        let started = if let LaunchSite::View(view) = site {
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
            if let Some(task) = variable(variables, ROLE_VARIABLE).and(variable(variables, TASK_VARIABLE)) {
                command.env("HOME", scratch.link_as_home(task).map_err(refused)?);
            }
            self.spawn_confined(command, name, &program.may, &places)
        };
        let (spawned, insider) = started.map_err(|error| refused(advisor.explain_start(error)))?;
        let proxy = spawned
            .listener
            .map(|listener| Proxy::start(listener, hosts, &self.network));
        let belongings = ProgramResources {
            reaper: Arc::clone(&self.reaper),
            watchdog: Arc::clone(&self.watchdog),
            redactor: Redactor::new(secrets(program, &given)),
            advisor,
            folder: hold,
            scratch,
            workspace: written,
            tasks: spawned.tasks,
            traces: ProcessTraces { mark, insider },
            proxy: proxy.transpose().map_err(refused)?,
        };
        let running = SandboxedProcess::new(spawned.child, &program.may, belongings);
        Ok(Box::new(running.map_err(refused)?))
    }

    /// Spawns a command from a thread that is under the same restrictions.
    fn spawn_confined(
        &self,
        mut command: Command,
        name: &str,
        may: &Permits,
        paths: &ProgramPaths<'_>,
    ) -> io::Result<(SpawnedChild, Option<Insider>)> {
        let sandbox = self.sandbox()?;
        let runtime = Handle::current();
        let outside = self.reaper.shell_pid().filter(|_| sandbox.restricts_signals());
        let name = name.to_owned();
        sandbox.run_confined(may, paths, move |spawner| {
            let spawned = {
                let _within = runtime.enter();
                spawner.spawn(&mut command, &name)?
            };
            let (insider, duty) = outside.and_then(Insider::for_current_thread).unzip();
            Ok(((spawned, insider), move || duty.map_or((), InsiderLoop::run)))
        })
    }
}

fn variable<'a>(variables: &'a ProgramEnv, wanted: &str) -> Option<&'a String> {
    variables
        .iter()
        .find_map(|(name, value)| (name == wanted).then_some(value))
}

/// Points a command at the proxy if `network` is a host list, and returns that list.
fn configure_proxy<'a>(
    command: &mut Command,
    network: &'a Network,
    site: LaunchSite<'_>,
    variables: &ProgramEnv,
) -> &'a [String] {
    let hosts = match network {
        Network::Hosts(hosts) if !hosts.is_empty() => hosts,
        _ => return &[],
    };
    proxy::set_proxy_env(command);
    if network.has_endpoint() && variable(variables, OWN_LOGIN_VARIABLE).is_none() {
        proxy::set_endpoint_env(command);
    }
    if matches!(site, LaunchSite::View(_)) {
        // Let a project's tests connect to their own local servers without the proxy.
        let mut own = vec!["localhost", "127.0.0.1", "::1"];
        own.retain(|name| !hosts.iter().any(|host| host.contains(name)));
        command.envs(["NO_PROXY", "no_proxy"].map(|name| (name, own.join(","))));
    }
    hosts
}
