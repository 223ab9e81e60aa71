//! The seccomp filters of programs: system calls that are denied, intercepted, or reported as unknown.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;

use anthill_contracts::ports::program::Permits;
use landlock::ABI;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};
use seccompy::FilterWithListenerFlags;

use super::starter::Starter;

/// The first Landlock ABI that restricts truncating files (Linux 6.2).
pub(super) const TRUNCATE_ABI: ABI = ABI::V3;

/// System calls that reach beyond the program's own processes and files, and that no program needs.
const DENIED: [libc::c_long; 49] = [
    libc::SYS_acct,
    libc::SYS_add_key,
    libc::SYS_adjtimex,
    libc::SYS_bpf,
    libc::SYS_chroot,
    libc::SYS_clock_adjtime,
    libc::SYS_clock_settime,
    libc::SYS_delete_module,
    libc::SYS_finit_module,
    libc::SYS_fsconfig,
    libc::SYS_fsmount,
    libc::SYS_fsopen,
    libc::SYS_init_module,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_io_uring_setup,
    libc::SYS_kcmp,
    libc::SYS_kexec_load,
    libc::SYS_keyctl,
    libc::SYS_mount,
    libc::SYS_mount_setattr,
    libc::SYS_move_mount,
    libc::SYS_mq_open,
    libc::SYS_msgget,
    libc::SYS_open_by_handle_at,
    libc::SYS_open_tree,
    libc::SYS_perf_event_open,
    libc::SYS_pidfd_getfd,
    libc::SYS_pivot_root,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_ptrace,
    libc::SYS_quotactl,
    libc::SYS_reboot,
    libc::SYS_request_key,
    libc::SYS_semget,
    libc::SYS_setdomainname,
    libc::SYS_sethostname,
    libc::SYS_setns,
    libc::SYS_setsid,
    libc::SYS_settimeofday,
    libc::SYS_shmat,
    libc::SYS_shmget,
    libc::SYS_swapoff,
    libc::SYS_swapon,
    libc::SYS_syslog,
    libc::SYS_umount2,
    libc::SYS_unshare,
    libc::SYS_userfaultfd,
];

/// Further denied calls that are specific to the architecture.
#[cfg(target_arch = "x86_64")]
const DENIED_ON_ARCH: [libc::c_long; 3] = [libc::SYS_ioperm, libc::SYS_iopl, libc::SYS_kexec_file_load];
/// `kexec_file_load`, which `libc` does not define for every C library. All newer architectures share its number.
#[cfg(not(target_arch = "x86_64"))]
const DENIED_ON_ARCH: [libc::c_long; 1] = [294];

/// System calls that fail with `ENOSYS`, so that programs use a fallback.
///
/// The flags of `clone3` are in memory, which a filter cannot inspect, so programs fall back to `clone`. Data in a
/// `memfd` counts towards no process's memory, so programs fall back to files.
const ENOSYS_CALLS: [libc::c_long; 3] = [libc::SYS_clone3, libc::SYS_memfd_create, libc::SYS_memfd_secret];

/// System calls that change extended attributes, which Landlock does not restrict. They fail as on a file system
/// without such attributes, so `cp -p` and `tar` still work.
const XATTR_CALLS: [libc::c_long; 9] = [
    libc::SYS_fremovexattr,
    libc::SYS_fsetxattr,
    libc::SYS_lremovexattr,
    libc::SYS_lsetxattr,
    libc::SYS_removexattr,
    libc::SYS_setxattr,
    // `setxattrat`, `removexattrat` and `file_setattr` have these numbers on all architectures.
    463,
    466,
    469,
];

/// System calls that are otherwise filtered but are allowed in a [view](super::view), whose namespaces
/// confine their effects.
const ALLOWED_IN_VIEW: [libc::c_long; 7] = [
    libc::SYS_memfd_create,
    libc::SYS_mq_open,
    libc::SYS_msgget,
    libc::SYS_semget,
    libc::SYS_setsid,
    libc::SYS_shmat,
    libc::SYS_shmget,
];

type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// `ioctl` requests that set file flags, such as immutable, and need only read access: `FS_IOC_SETFLAGS` in both sizes,
/// and `FS_IOC_FSSETXATTR`.
const SET_FLAGS: [u64; 3] = [0x4008_6602, 0x4004_6602, 0x401c_5820];

/// The mask for a socket's type, without the flags.
const SOCKET_TYPE_MASK: u64 = 0xf;

/// System calls that change the limits or scheduling of the process in their first argument.
const CHANGE_PROCESS: [libc::c_long; 5] = [
    libc::SYS_prlimit64,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
];

/// System calls that change a priority. Each is paired with the value of its first argument that makes it target a user
/// instead of a process. With that value, a target ID of 0 means all processes of the calling user.
const CHANGE_PRIORITY: [(libc::c_long, u64); 2] = [(libc::SYS_setpriority, 2), (libc::SYS_ioprio_set, 3)];

/// `clone` flags that create namespaces, in which a program would gain privileges.
const NAMESPACE_FLAGS: [libc::c_int; 7] = [
    libc::CLONE_NEWCGROUP,
    libc::CLONE_NEWIPC,
    libc::CLONE_NEWNET,
    libc::CLONE_NEWNS,
    libc::CLONE_NEWPID,
    libc::CLONE_NEWUSER,
    libc::CLONE_NEWUTS,
];

/// On x86-64, every system call has a second number with this bit set, for the x32 ABI.
#[cfg(target_arch = "x86_64")]
const X32_SYSCALL_BIT: Option<i64> = Some(0x4000_0000);
#[cfg(not(target_arch = "x86_64"))]
const X32_SYSCALL_BIT: Option<i64> = None;

/// The compiled seccomp filters of a program, one for each `errno` with which denied calls fail.
pub(super) struct SyscallFilter(Vec<BpfProgram>);

impl SyscallFilter {
    /// Builds the filters for a program with these permits, under the given Landlock ABI.
    pub(super) fn new(may: &Permits, landlock: ABI) -> io::Result<Self> {
        let mut denied: Rules = DENIED
            .into_iter()
            .chain(DENIED_ON_ARCH)
            .map(unconditional_rule)
            .collect();
        denied.extend(other_process_rules().map_err(io::Error::other)?);
        denied.insert(
            libc::SYS_clone,
            any_flag_rules(&NAMESPACE_FLAGS).map_err(io::Error::other)?,
        );
        let sockets = if may.network.is_off() {
            Ok(Vec::new())
        } else {
            other_family_rules(&[libc::AF_INET, libc::AF_INET6])
        };
        denied.insert(libc::SYS_socket, sockets.map_err(io::Error::other)?);
        denied.insert(
            libc::SYS_socketpair,
            datagram_pair_rules().map_err(io::Error::other)?,
        );
        let mut unknown: Rules = ENOSYS_CALLS.into_iter().map(unconditional_rule).collect();
        if (ABI::V1..TRUNCATE_ABI).contains(&landlock) {
            denied.extend(truncation_rules().map_err(io::Error::other)?);
            // The flags of `openat2` are in memory, which a filter cannot inspect.
            unknown.extend([unconditional_rule(libc::SYS_openat2)]);
        }
        let mut filters = vec![(unknown, libc::ENOSYS), (denied, libc::EPERM)];
        if !may.attributes {
            let mut unsupported: Rules = XATTR_CALLS.map(unconditional_rule).into();
            unsupported.insert(libc::SYS_ioctl, set_flags_rules().map_err(io::Error::other)?);
            filters.push((unsupported, libc::ENOTSUP));
        }
        Self::from_rule_sets(filters)
    }

    /// Builds the filters for a program in a [view](super::view), which may create sockets of the given families.
    pub(super) fn for_view(families: &[libc::c_int]) -> io::Result<Self> {
        let reaches_out = |call: &libc::c_long| !ALLOWED_IN_VIEW.contains(call);
        let mut denied: Rules = DENIED
            .into_iter()
            .chain(DENIED_ON_ARCH)
            .filter(reaches_out)
            .map(unconditional_rule)
            .collect();
        denied.insert(
            libc::SYS_clone,
            any_flag_rules(&NAMESPACE_FLAGS).map_err(io::Error::other)?,
        );
        denied.insert(
            libc::SYS_socket,
            other_family_rules(families).map_err(io::Error::other)?,
        );
        if !families.contains(&libc::AF_UNIX) {
            denied.insert(
                libc::SYS_socketpair,
                datagram_pair_rules().map_err(io::Error::other)?,
            );
        }
        let unknown = ENOSYS_CALLS
            .into_iter()
            .filter(reaches_out)
            .map(unconditional_rule)
            .collect();
        Self::from_rule_sets(vec![(unknown, libc::ENOSYS), (denied, libc::EPERM)])
    }

    /// Compiles one filter per rule set. Each makes the matching calls fail with the set's error number.
    fn from_rule_sets(filters: Vec<(Rules, i32)>) -> io::Result<Self> {
        let compiled = filters.into_iter().map(|(rules, errno)| compile(rules, errno));
        compiled.collect::<io::Result<_>>().map(Self)
    }

    pub(super) fn into_starter(self) -> io::Result<Starter> {
        Starter::new(self.0)
    }

    /// Applies the filters to this thread and everything that it spawns.
    pub(super) fn apply(&self) -> io::Result<()> {
        let mut filters = self.0.iter();
        let applied = filters.try_for_each(|filter| seccompiler::apply_filter(filter));
        applied.map_err(io::Error::other)
    }
}

/// Routes the given calls of this thread and its descendants to the returned listener. They are denied instead if the
/// kernel does not support listeners, or if a container runtime has installed its own.
pub(super) fn intercept(calls: impl Iterator<Item = libc::c_long>) -> io::Result<Option<OwnedFd>> {
    let mut rules: Rules = calls.map(unconditional_rule).collect();
    // Deny new listeners, because once this one is closed, a listener that the program installed could allow
    // the intercepted calls.
    let flag = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
    let listening = condition(1, SeccompCmpOp::MaskedEq(flag), flag).and_then(|one| new_rule(vec![one]));
    rules.insert(libc::SYS_seccomp, vec![listening.map_err(io::Error::other)?]);
    let denying = compile(rules, libc::EPERM)?;
    let denial = libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned();
    let notifying: Vec<libc::sock_filter> = denying
        .iter()
        .map(|step| libc::sock_filter {
            code: step.code,
            jt: step.jt,
            jf: step.jf,
            k: if step.k == denial {
                libc::SECCOMP_RET_USER_NOTIF
            } else {
                step.k
            },
        })
        .collect();
    rustix::thread::set_no_new_privs(true)?;
    // Fall back to a listener without `ignore_non_fatal_signals` before Linux 5.19, where a signal can
    // interrupt a call while this process is performing it.
    let listener = [true, false].into_iter().find_map(|ignore_non_fatal_signals| {
        let flags = FilterWithListenerFlags {
            ignore_non_fatal_signals,
            ..FilterWithListenerFlags::default()
        };
        seccompy::set_filter_with_listener(flags, &notifying).ok()
    });
    if listener.is_none() {
        SyscallFilter(vec![denying]).apply()?;
    }
    Ok(listener)
}

const fn unconditional_rule(call: libc::c_long) -> (i64, Vec<SeccompRule>) {
    (call, Vec::new())
}

fn compile(rules: Rules, errno: i32) -> io::Result<BpfProgram> {
    let arch = std::env::consts::ARCH.try_into().map_err(io::Error::other)?;
    let filter = SeccompFilter::new(
        with_x32_numbers(rules),
        SeccompAction::Allow,
        SeccompAction::Errno(errno.cast_unsigned()),
        arch,
    );
    filter.and_then(BpfProgram::try_from).map_err(io::Error::other)
}

/// Duplicates the rules for the x32 system call numbers.
fn with_x32_numbers(rules: Rules) -> Rules {
    let Some(bit) = X32_SYSCALL_BIT else {
        return rules;
    };
    let second: Vec<_> = rules
        .iter()
        .map(|(call, rules)| (call | bit, rules.clone()))
        .collect();
    rules.into_iter().chain(second).collect()
}

/// Matches calls that have any of `flags` in their first argument.
fn any_flag_rules(flags: &[libc::c_int]) -> Result<Vec<SeccompRule>, String> {
    let rule = |flag: &libc::c_int| {
        let flag = u64::from(flag.cast_unsigned());
        condition(0, SeccompCmpOp::MaskedEq(flag), flag).and_then(|one| new_rule(vec![one]))
    };
    flags.iter().map(rule).collect()
}

/// Matches system calls that change a process other than the caller, that is, those whose target ID is not 0.
fn other_process_rules() -> Result<Rules, String> {
    let other = |argument| condition(argument, SeccompCmpOp::Ne, 0).and_then(|one| new_rule(vec![one]));
    let mut rules = BTreeMap::new();
    for call in CHANGE_PROCESS {
        rules.insert(call, vec![other(0)?]);
    }
    for (call, user) in CHANGE_PRIORITY {
        let of_user = condition(0, SeccompCmpOp::Eq, user).and_then(|one| new_rule(vec![one]))?;
        rules.insert(call, vec![other(1)?, of_user]);
    }
    Ok(rules)
}

/// Matches system calls that truncate a file without opening it for writing, which older Landlock ABIs do not check.
/// `ftruncate` needs no rule, because its file must be open for writing.
fn truncation_rules() -> Result<Rules, String> {
    // Both flags together open a file for neither reading nor writing, but still truncate it.
    let neither = libc::O_WRONLY | libc::O_RDWR;
    let mask = u64::from((libc::O_TRUNC | neither).cast_unsigned());
    let opening = |argument| -> Result<Vec<SeccompRule>, String> {
        let rule = |mode: libc::c_int| {
            let flags = u64::from((libc::O_TRUNC | mode).cast_unsigned());
            condition(argument, SeccompCmpOp::MaskedEq(mask), flags).and_then(|one| new_rule(vec![one]))
        };
        [libc::O_RDONLY, neither].into_iter().map(rule).collect()
    };
    Ok(BTreeMap::from([
        (libc::SYS_truncate, Vec::new()),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_open, opening(1)?),
        (libc::SYS_openat, opening(2)?),
    ]))
}

/// Matches the creation of sockets of any family not in `allowed`. Unix sockets could reach services that
/// would act for the program regardless of its permits.
fn other_family_rules(allowed: &[libc::c_int]) -> Result<Vec<SeccompRule>, String> {
    let other_than = |family: &libc::c_int| condition(0, SeccompCmpOp::Ne, u64::from(family.cast_unsigned()));
    Ok(vec![new_rule(
        allowed.iter().map(other_than).collect::<Result<_, _>>()?,
    )?])
}

/// Matches socket pairs that can send to other sockets. A datagram pair can reach any Unix datagram socket by its path,
/// and the kernel treats a raw pair as a datagram pair.
fn datagram_pair_rules() -> Result<Vec<SeccompRule>, String> {
    let number = |value: libc::c_int| u64::from(value.cast_unsigned());
    let of_kind = |kind| condition(1, SeccompCmpOp::MaskedEq(SOCKET_TYPE_MASK), number(kind));
    let conditions = [
        condition(0, SeccompCmpOp::Ne, number(libc::AF_UNIX))?,
        of_kind(libc::SOCK_DGRAM)?,
        of_kind(libc::SOCK_RAW)?,
    ];
    conditions.into_iter().map(|one| new_rule(vec![one])).collect()
}

/// Matches the `ioctl` requests in [`SET_FLAGS`].
fn set_flags_rules() -> Result<Vec<SeccompRule>, String> {
    let rule = |request| condition(1, SeccompCmpOp::Eq, request).and_then(|one| new_rule(vec![one]));
    SET_FLAGS.into_iter().map(rule).collect()
}

fn condition(argument: u8, operator: SeccompCmpOp, value: u64) -> Result<SeccompCondition, String> {
    SeccompCondition::new(argument, SeccompCmpArgLen::Dword, operator, value)
        .map_err(|error| error.to_string())
}

fn new_rule(conditions: Vec<SeccompCondition>) -> Result<SeccompRule, String> {
    SeccompRule::new(conditions).map_err(|error| error.to_string())
}
