//! The sandbox exposes the files that a language runtime needs, but no private files of a user or administrator.

use super::*;

#[test]
fn runtime_versions_are_readable_but_keys_are_not() {
    let table = [
        ("/home/a/.pyenv/shims", "/home/a/.pyenv/version", true),
        (
            "/home/a/.pyenv/shims",
            "/home/a/.pyenv/versions/3.12/bin/python3",
            true,
        ),
        (
            "/home/a/.asdf/shims",
            "/home/a/.asdf/installs/python/3.12/bin/python3",
            true,
        ),
        (
            "/home/linuxbrew/bin",
            "/home/linuxbrew/Cellar/python/3.12/bin/python3",
            true,
        ),
        (
            "/home/a/.local/bin",
            "/home/a/.local/share/pipx/venvs/black/bin/black",
            true,
        ),
        (
            "/home/a/.local/bin",
            "/home/a/.local/share/uv/credentials/credentials.toml",
            false,
        ),
        (
            "/home/a/.local/bin",
            "/home/a/.local/share/keyrings/login.keyring",
            false,
        ),
        ("/home/a/.cargo/bin", "/home/a/.cargo/credentials.toml", false),
        // A folder of one's own programs lies beside everything else.
        ("/home/a/bin", "/home/a/installs/shop/key", false),
    ];
    for (programs, file, expected) in table {
        let places = sibling_paths(Path::new(programs));
        let is_open = places.iter().any(|place| Path::new(file).starts_with(place));
        assert_eq!(is_open, expected, "{file} beside {programs}");
    }
}

#[test]
fn readable_settings_exclude_credentials() {
    let etc = tempfile::tempdir().expect("a folder");
    for (path, mode) in [
        ("java-21-openjdk/jvm.cfg", 0o644),
        ("java-21-openjdk/jfr/default.jfc", 0o644),
        ("java-21-openjdk/security/java.security", 0o644),
        ("java-21-openjdk/security/keystore.p12", 0o640),
        ("java-21-openjdk/management/jmxremote.password", 0o644),
        ("python3.13/sitecustomize.py", 0o644),
        ("maven/settings.xml", 0o644),
    ] {
        let path = etc.path().join(path);
        let folder = path.parent().expect("a parent");
        fs::create_dir_all(folder).expect("a folder");
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).expect("a mode");
        fs::write(&path, "").expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("a mode");
    }
    let link = etc.path().join("java-21-openjdk/link");
    std::os::unix::fs::symlink("../maven", link).expect("a link");
    let mut found = settings_paths(etc.path());
    found.sort();
    let expected = [
        "java-21-openjdk/jfr",
        "java-21-openjdk/jvm.cfg",
        "java-21-openjdk/security/java.security",
        "python3.13/sitecustomize.py",
    ];
    assert_eq!(found, expected.map(|path| etc.path().join(path)));
}

#[test]
fn homes_and_system_state_are_private() {
    let is_private = |folder| is_private(Path::new(folder), Some(Path::new("/var/lib/ant")));
    for folder in [
        "/",
        "/home",
        "/home/b",
        "/root",
        "/var/lib",
        "/var/lib/ant",
        "/etc/app",
        "/proc/1",
    ] {
        assert!(is_private(folder), "{folder}");
    }
    for folder in ["/app", "/home/b/project", "/var/lib/ant/env"] {
        assert!(!is_private(folder), "{folder}");
    }
}
