//! The two launcher processes that set up a `SandboxView`.
//!
//! A process cannot enter a new PID namespace itself, so the outer process creates the namespaces and spawns the inner
//! one as their first process. When the inner process exits, the kernel kills all others in the view.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, ExitCode};

use landlock::{
    ABI, Access as _, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetError, Scope,
    path_beneath_rules,
};
use rustix::process::{self, DumpableBehavior, Pid, Signal, WaitOptions};
use rustix::thread::{self, CapabilitySet, CapabilitySets, UnshareFlags};

use super::{DEVICES, ViewPlan, mounts};
use crate::sandbox::filter::SyscallFilter;
use crate::sandbox::launcher::{FLAG, prepare};
use crate::sandbox::{SIGNAL_SCOPE_ABI, has_host_list, namespace};
use crate::spawn::retry_while_busy;

/// The second argument of the inner launcher process. The `ViewPlan` and the paths of the host's Unix sockets follow it.
pub(in crate::sandbox) const INNER_ARGUMENT: &str = "init";

/// The capabilities that root keeps in the sandbox, so that a project's tests behave as they do outside it. Read-only
/// mounts and the namespaces limit what these capabilities can affect.
const RETAINED_CAPABILITIES: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETUID);

/// Creates the namespaces, and starts the inner process in them.
pub(in crate::sandbox) fn run_outer(text: &OsString, program: &[OsString]) -> io::Result<Child> {
    let plan: ViewPlan = serde_json::from_slice(text.as_encoded_bytes())?;
    let table = fs::read("/proc/net/unix").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let mut sockets: Vec<&str> = table
        .lines()
        .filter_map(|line| Some(&line[line.find(" /")? + 1..]))
        .collect();
    sockets.sort_unstable();
    sockets.dedup();
    let started = isolate(&plan).and_then(|()| {
        Command::new("/proc/self/exe")
            .args([FLAG, INNER_ARGUMENT])
            .arg(text)
            .arg(sockets.join("\n"))
            .args(program)
            .spawn()
    });
    started.map_err(|error| io::Error::other(format!("failed to create namespaces: {error}")))
}

fn isolate(plan: &ViewPlan) -> io::Result<()> {
    let flags = UnshareFlags::NEWNS | UnshareFlags::NEWPID | UnshareFlags::NEWIPC;
    if namespace::unshare(flags).is_err() {
        let user = process::geteuid().as_raw();
        let group = process::getegid().as_raw();
        namespace::unshare(flags | UnshareFlags::NEWUSER)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
        // The inner process needs these capabilities for its mounts, and an overlay acts with the privileges of its
        // creator.
        let sets = thread::capabilities(None)?;
        thread::set_capabilities(
            None,
            CapabilitySets {
                inheritable: sets.permitted,
                ..sets
            },
        )?;
        for capability in RETAINED_CAPABILITIES | CapabilitySet::SYS_ADMIN {
            thread::configure_capability_in_ambient_set(capability, true)?;
        }
    }
    // Limit shared memory, which would not be counted while no process has it attached. Older kernels allow only root
    // to set this.
    let pages = (u64::from(plan.may.memory_mib) << 20) / rustix::param::page_size() as u64;
    let _ = fs::write("/proc/sys/kernel/shmall", pages.to_string());
    if !plan.may.network.is_open() {
        namespace::unshare(UnshareFlags::NEWNET)?;
        namespace::raise_loopback()?;
    }
    Ok(())
}

/// Mounts the sandbox's file system, drops privileges and spawns the program.
pub(in crate::sandbox) fn run_inner(
    plan: &OsString,
    sockets: &OsString,
    program: &[OsString],
    channel: &UnixStream,
) -> io::Result<Child> {
    let plan: ViewPlan = serde_json::from_slice(plan.as_encoded_bytes())?;
    // Strip the error number, because the parent takes an error number to mean that the program itself failed
    // to start.
    confine(&plan, &sockets.to_string_lossy()).map_err(|error| io::Error::other(error.to_string()))?;
    let listener = has_host_list(&plan.may)
        .then(|| TcpListener::bind(crate::proxy::ADDRESS))
        .transpose()?;
    let mut command = prepare(program, listener, channel)?;
    retry_while_busy(|| command.current_dir(&plan.current_dir).spawn())
}

fn confine(plan: &ViewPlan, sockets: &str) -> io::Result<()> {
    // Until `setsid`, killing the launcher's group also kills this process. The parent-death signal takes
    // over from there.
    process::set_parent_process_death_signal(Some(Signal::KILL))?;
    process::setsid()?;
    let sockets: Vec<&Path> = sockets.lines().map(Path::new).collect();
    let writable = mounts::enter(plan, &sockets)?;
    crate::running::limit(process::getpid(), &plan.may);
    let mut kept = thread::capabilities(None)?.permitted & RETAINED_CAPABILITIES;
    if !process::geteuid().is_root() {
        kept = CapabilitySet::empty();
    }
    thread::set_capabilities(
        None,
        CapabilitySets {
            effective: kept,
            permitted: kept,
            inheritable: CapabilitySet::empty(),
        },
    )?;
    // Make this process non-dumpable. Otherwise `/proc/1/exe` would lead to a writable mount of this
    // executable.
    process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    let landlock = restrict_writes(&writable).map_err(io::Error::other)?;
    let mut families = vec![libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK];
    // An open network shares the host's abstract Unix sockets, which only Landlock's scopes can block.
    if !plan.may.network.is_open() || landlock >= SIGNAL_SCOPE_ABI {
        families.push(libc::AF_UNIX);
    }
    SyscallFilter::for_view(&families)?.apply()
}

/// Blocks writes that a read-only mount still allows: to pipes, devices and, from Linux 7.1, sockets. Returns the
/// Landlock ABI.
fn restrict_writes(writable: &[&Path]) -> Result<ABI, RulesetError> {
    let access = AccessFs::from_write(ABI::V9);
    let rules = Ruleset::default()
        .handle_access(access)?
        .scope(Scope::from_all(ABI::V9))?
        .create()?;
    let places = writable.iter().copied().chain(DEVICES.map(Path::new));
    let rules = rules.add_rules(path_beneath_rules(
        places,
        access & !(AccessFs::MakeChar | AccessFs::MakeBlock),
    ))?;
    Ok(rules.restrict_self()?.landlock.into())
}

/// Reaps processes until `child` exits, and returns its status as a shell would.
pub(in crate::sandbox) fn wait_for(child: &Child) -> io::Result<ExitCode> {
    // Close the socket on standard input, because the parent waits for it to reach end of file.
    rustix::stdio::dup2_stdin(io::pipe()?.0)?;
    loop {
        let ended = rustix::io::retry_on_intr(|| process::wait(WaitOptions::empty()))?;
        if let Some((_, status)) = ended.filter(|(id, _)| *id == Pid::from_child(child)) {
            let code = status
                .exit_status()
                .or_else(|| Some(128 + status.terminating_signal()?));
            return Ok(code
                .and_then(|code| u8::try_from(code).ok())
                .map_or(ExitCode::FAILURE, ExitCode::from));
        }
    }
}
