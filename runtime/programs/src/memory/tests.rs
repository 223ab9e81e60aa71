//! Reading the memory limit and usage from cgroups v1 and v2.

use super::*;

/// Returns the limit and the free memory in MiB that these files give a process.
fn measured(memberships: &str, files: &[(&str, &str)]) -> Option<[u64; 2]> {
    let mount = tempfile::tempdir().expect("a folder");
    for (name, text) in files {
        let path = mount.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(path, text).expect("a file");
    }
    let cgroup = Cgroup::tightest(mount.path(), memberships)?;
    Some([cgroup.limit_bytes / MIB, cgroup.free_bytes() / MIB])
}

#[test]
fn cgroup_v2_uses_tightest_limit_and_ignores_page_cache() {
    let files = [
        ("pods/memory.max", "1073741824\n"),
        ("pods/one/memory.max", "83886080\n"),
        (
            "pods/one/memory.stat",
            "anon 10485760\nfile 62914560\nshmem 2097152\nanon_thp 4194304\n",
        ),
        ("pods/one/main/memory.max", "max\n"),
    ];
    assert_eq!(measured("0::/pods/one/main\n", &files), Some([80, 58]));
    assert_eq!(measured("0::/\n", &files), None);
    assert_eq!(measured("0::/\n", &[("memory.max", "8388608\n")]), Some([8, 7]));
}

#[test]
fn cgroup_v1_falls_back_to_the_container_root() {
    let memberships = "5:cpu,cpuacct:/other\n4:memory:/docker/1f\n0::/\n";
    let statistics = "rss 1048576\nshmem 2097152\ntotal_rss 10485760\ntotal_shmem 2097152\n";
    let limited = |limit| {
        let files = [
            ("memory/memory.limit_in_bytes", limit),
            ("memory/memory.stat", statistics),
        ];
        measured(memberships, &files)
    };
    assert_eq!(limited("83886080\n"), Some([80, 58]));
    assert_eq!(limited("9223372036854771712\n"), None);
}
