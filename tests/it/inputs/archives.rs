//! Real-world archives, mounted volumes and parameter values.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::{installed, missing};
use serde_json::{Value, json};

use crate::cli::workplace;
use crate::served::rig::Served;

/// Creates the links of a mounted `ConfigMap` for the files that were written to `FOLDER/..1`.
fn mount(place: &Workplace, folder: &str) {
    let folder = place.path(folder);
    symlink("..1", folder.join("..data")).expect("a link");
    for entry in fs::read_dir(folder.join("..1")).expect("a folder") {
        let name = entry.expect("an entry").file_name();
        symlink(format!("..data/{}", name.display()), folder.join(name)).expect("a link");
    }
}

#[test]
fn tar_variants_yield_the_same_upload_or_bundle() {
    if installed("curl").is_none() || installed("tar").is_none() {
        return missing("`curl` and `tar`");
    }
    let served = Served::start("");
    let key = served.key("ci", "developer", "web");
    let place = workplace();
    place.write("docs/a.md", "The tide comes in twice a day.\n");
    place.write("docs/._a.md", "\0");
    fs::hard_link(place.path("docs/a.md"), place.path("docs/b.md")).expect("a link");
    symlink("a.md", place.path("docs/c.md")).expect("a link");
    let holes = fs::File::create(place.path("docs/holes.bin")).expect("a file");
    holes.set_len(1 << 20).expect("it grows");
    std::os::unix::fs::FileExt::write_all_at(&holes, b"data", 1 << 19).expect("it is written");
    place.write("b/..1/bundle.toml", "name = \"notes\"\n");
    let role = "---\ndescription: Reads.\nanthill: {input: item, output: text}\n---\nRead.\n";
    place.write("b/..1/roles/reader.md", role);
    mount(&place, "b");
    let send = |route: &str, arguments: &str| -> Value {
        let script = format!(
            "tar -cf - {arguments} | curl -s --noproxy '*' -H 'Authorization: Bearer {key}' \
             -H 'Content-Type: application/gzip' --data-binary @- http://{}/v1/{route}",
            served.http
        );
        let sent = Command::new("sh")
            .args(["-c", &script])
            .current_dir(place.path(""))
            .output();
        serde_json::from_slice(&sent.expect("it runs").stdout).expect("a JSON response")
    };
    let plain = send("uploads", "-h docs");
    assert_eq!(
        (&plain["files"], &plain["bytes"]),
        (&json!(4), &json!((1 << 20) + 3 * 31)),
        "{plain}"
    );
    for arguments in ["-z ./docs", "-S docs", "-S --format=pax -z docs"] {
        assert_eq!(send("uploads", arguments), plain, "{arguments}");
    }
    let pushed = send("bundles", "-C b/..1 .");
    assert_eq!(pushed["name"], "notes", "{pushed}");
    assert_eq!(
        send("bundles", "-z b")["version"]["address"],
        pushed["version"]["address"]
    );
}

#[test]
fn job_reads_mounted_volumes_and_dates_as_text() {
    let place = workplace().with_variable("PATH", "/usr/bin:/bin");
    place.write("docs/..1/a.md", "The tide comes in twice a day.\n");
    place.write("b/..1/bundle.toml", "name = \"echo\"\n");
    let role = "---\ndescription: Echoes.\nanthill: {input: item, output: json, run: {program: [programs/echo.sh], \
                secrets: {KEY: 'file:SECRET'}}}\n---\n";
    let secret = place.path("etc/token").display().to_string();
    place.write("b/..1/roles/echo.md", role.replace("SECRET", &secret));
    let script = "#!/bin/sh\nread -r line\n[ $KEY = s3cr3t ] && printf '{\"finish\": %s}\\n' \"$line\"\n";
    place.write("b/..1/programs/echo.sh", script);
    place.write("etc/..1/token", "s3cr3t\n");
    place.write("etc/..1/policy.toml", "default = \"deny\"\n");
    place.write("etc/..1/anthill.toml", "[policy]\nfile = \"policy.toml\"\n");
    let job = "name = \"echo\"\ngoal = \"Why?\"\nbundle = \"../b\"\ninputs = [{ path = \"../docs\" }]\n\
               [params]\ndays = [2031-07-04]\nat = { start = 2031-07-04 07:05:00Z }\n";
    place.write("etc/..1/job.toml", job);
    for folder in ["docs", "b", "etc"] {
        mount(&place, folder);
    }
    let arguments = [
        "--config",
        "etc/anthill.toml",
        "run",
        "etc/job.toml",
        "--out",
        "out",
    ];
    place.run(arguments).ok();
    let begin: Value = serde_json::from_str(&place.read("out/echo.json")).expect("JSON");
    let expected = json!({ "days": ["2031-07-04"], "at": { "start": "2031-07-04T07:05:00Z" } });
    assert_eq!(begin[0]["task"]["params"], expected, "{begin}");

    place.write("etc/..1/job.toml", format!("{job}most = inf\n"));
    let refusal = place.run(arguments).stderr();
    assert!(
        refusal.contains("job.toml:8:8: `inf` and `nan` are not allowed"),
        "{refusal}"
    );
}
