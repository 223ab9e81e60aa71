//! A Python environment exposes its interpreter and editable installs, and cannot be used to gain access to anything
//! else.

use std::os::unix::fs::symlink;

use super::*;

/// Prints each argument that is readable, after importing the modules in `ANTHILL_ITEM`.
const PROBE: &str = "
import os, sys
for name in os.environ['ANTHILL_ITEM'].split(): __import__(name)
for path in sys.argv[1:]:
    try: os.listdir(path) if os.path.isdir(path) else open(path).read()
    except OSError: continue
    print(path, end=' ')
";

/// A directory with a virtual environment.
struct Machine {
    folder: tempfile::TempDir,
    environment: PathBuf,
    site: PathBuf,
}

impl Machine {
    fn new(environment: &str) -> Option<Self> {
        let python = python().filter(|_| holds_all())?;
        let folder = tempfile::tempdir().expect("a folder");
        let environment = folder.path().join(environment);
        let mut making = std::process::Command::new(python);
        let made = making
            .args(["-m", "venv", "--without-pip"])
            .arg(&environment)
            .status();
        assert!(made.is_ok_and(|made| made.success()), "a virtual environment");
        let version = fs::read_dir(environment.join("lib")).expect("a folder").next();
        let site = version
            .expect("one version")
            .expect("an entry")
            .path()
            .join("site-packages");
        Some(Self {
            folder,
            environment,
            site,
        })
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn write(&self, names: &[&str]) {
        for name in names {
            let path = self.folder.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
            fs::write(path, "").expect("a file");
        }
    }

    fn install(&self, name: &str, text: &str) {
        fs::write(self.site.join(name), text.replace('@', &self.path(""))).expect("a file");
    }

    /// Imports the modules and returns the names that are readable. `search` is put in front of `PATH`.
    async fn readable(&self, (python, search): (&str, &str), modules: &str, names: &[&str]) -> Vec<String> {
        let variables = [
            ("PATH", format!("{search}:/usr/bin:/bin")),
            ("HOME", self.path("home")),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.into()));
        let host = ProgramHost::new(self.path("data/programs").into(), variables.into());
        let mut probing = program(&[python, "-c", PROBE]);
        probing.argv.extend(names.iter().map(|name| self.path(name)));
        let modules = vec![("ANTHILL_ITEM".into(), modules.to_owned())];
        let host = host.with_hidden_dir(self.path("data").into());
        let process = host.start(&probing, &ProgramFiles::default(), &modules);
        let mut process = process.expect("it starts");
        let mut said = String::new();
        loop {
            match process.exchange(ProgramInput::default()).await {
                ProcessEvent::Line(line) => said = String::from_utf8_lossy(&line).replace(&self.path(""), ""),
                end => break assert_eq!(end, code(0)),
            }
        }
        said.split_whitespace().map(str::to_owned).collect()
    }

    async fn readable_by_path(&self, modules: &str, names: &[&str]) -> Vec<String> {
        let python = self.environment.join("bin/python").display().to_string();
        self.readable((&python, "/nowhere"), modules, names).await
    }
}

#[tokio::test]
async fn editable_installs_expose_only_their_packages() {
    let Some(machine) = Machine::new("envs/one") else {
        return;
    };
    let sources = [
        "flat/single.py",
        "flat/shop/__init__.py",
        "flat/space/inner.py",
        "mapped/code/__init__.py",
    ];
    let others = [
        "flat/.env",
        "flat/.git/config",
        "flat/key.pem",
        "flat/space/key.pem",
        "mapped/notes.txt",
    ];
    machine.write(&[&sources[..], &others, &["mapped/lone.py"]].concat());
    machine.install(
        "flat.pth",
        "# a comment\n@flat\nimport __editable___mapped_finder\n",
    );
    let finder = "import sys, importlib.util as util\n\
                  MAPPING = {'found': '@mapped/code', 'lone': '@mapped/lone'}\n\
                  class Finder:\n  def find_spec(name, *_):\n    \
                  end = '.py' if name == 'lone' else '/__init__.py'\n    \
                  return util.spec_from_file_location(name, MAPPING[name] + end) if name in MAPPING else None\n\
                  sys.meta_path.append(Finder)\n";
    machine.install("__editable___mapped_finder.py", finder);
    let modules = "single shop space.inner found lone";
    assert_eq!(machine.readable_by_path(modules, &others).await, [""; 0]);
    let on_path = ("python3", &*machine.path("envs/one/bin"));
    assert_eq!(machine.readable(on_path, modules, &others).await, [""; 0]);
}

#[tokio::test]
async fn environment_cannot_expose_home_data_or_plain_directories() {
    let Some(machine) = Machine::new("env") else {
        return;
    };
    let files = [
        "home/own.py",
        "data/job/__init__.py",
        "keys/id",
        "keys/bin/tool",
        "keys/lib/id",
        "open/a.py",
    ];
    machine.write(&files);
    machine.install("all.pth", "@\n@home\n@data\n@data/job\n@keys\n@keys/id\n@open\n");
    symlink(machine.path("keys/id"), machine.path("open/link.py")).expect("a link");
    symlink(machine.path("keys"), machine.path("env/share")).expect("a link");
    let settings = machine.environment.join("pyvenv.cfg");
    let real = fs::read_to_string(&settings).expect("it exists");
    let forged = format!("home = {}\n{real}", machine.path("keys/bin"));
    let names = [&files[..], &["home", "keys", "data", "open/link.py"]].concat();
    assert_eq!(machine.readable_by_path("a", &names).await, ["open/a.py"]);

    // Python does not start with a forged `home`, so a shell script in the environment does the reading.
    fs::write(&settings, forged).expect("a file");
    let script = machine.environment.join("bin/show");
    fs::write(
        &script,
        format!("#!/bin/sh\ncat {}\n", machine.path("keys/lib/id")),
    )
    .expect("a file");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).expect("a mode");
    let (_, exit) = run(&program(&[&script.display().to_string()])).await;
    assert!(
        exit.complaint.contains("keys/lib/id: Permission denied"),
        "{exit:?}"
    );
}

#[tokio::test]
async fn bundled_environment_exposes_nothing_outside_the_bundle() {
    let Some(machine) = Machine::new("bundle/env") else {
        return;
    };
    let files = ["bundle/src/own.py", "other/settings.py", "other/app/__init__.py"];
    machine.write(&[&files[..], &["bundle/bundle.toml"]].concat());
    symlink(machine.path("other"), machine.path("bundle/way")).expect("a link");
    machine.install(
        "a.pth",
        "@bundle/src\n@other\n@bundle/way\n../../../../../other\n",
    );
    machine.install("__editable___a_finder.py", "MAPPING = {'app': '@other/app'}");
    assert_eq!(
        machine.readable_by_path("own", &files).await,
        ["bundle/src/own.py"]
    );
    let activated = ("python3", &*machine.path("bundle/env/bin"));
    assert_eq!(machine.readable(activated, "settings", &files).await, files);
}

#[tokio::test]
async fn links_above_the_data_directory_expose_nothing() {
    let Some(machine) = Machine::new("env") else {
        return;
    };
    let files = ["keys/id", "token", ".tool-versions"];
    machine.write(&files);
    symlink("keys", machine.path("node_modules")).expect("a link");
    symlink("token", machine.path(".node-version")).expect("a link");
    assert_eq!(machine.readable_by_path("", &files).await, [".tool-versions"]);
}

#[tokio::test]
async fn only_interpreters_run_from_unreadable_directories() {
    if !holds_all() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let tree = folder.path().join("versions/v22");
    for (name, text) in [
        ("bin/perl5.40", "#!/bin/sh\ncat ${0%/*}/../lib/a\n"),
        ("bin/backup", "#!/bin/sh\n"),
        ("lib/a", "a"),
    ] {
        let path = tree.join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(&path, text).expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).expect("a mode");
    }
    let named = |name: &str| program(&[&tree.join(name).display().to_string()]);
    assert_eq!(run(&named("bin/perl5.40")).await.0, "a");
    let data = tempfile::tempdir().expect("a folder");
    let started = host(data.path()).start(&named("bin/backup"), &ProgramFiles::default(), &Vec::new());
    let detail = started.err().expect("it is closed").detail;
    assert!(detail.contains("add the directory to `may.read`"), "{detail}");
}

#[tokio::test]
async fn script_can_activate_a_readable_environment() {
    let Some(machine) = Machine::new("env") else {
        return;
    };
    machine.write(&["project/shop/__init__.py", "project/.env"]);
    machine.install("shop.pth", "@project\n");
    let script = format!(
        ". {}/bin/activate && python -c 'import shop; print(shop.__name__)' && cat {}",
        machine.environment.display(),
        machine.path("project/.env")
    );
    let mut activating = program(&["sh", "-c", &script]);
    assert_eq!(run(&activating).await.0, "");
    activating.may.read = vec![machine.environment.clone()];
    let (said, exit) = run(&activating).await;
    assert_eq!(said, "shop", "{exit:?}");
    assert!(exit.complaint.contains(".env: Permission denied"), "{exit:?}");
}
