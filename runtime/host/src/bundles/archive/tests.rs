//! Tests of pushed bundles: permitted content arrives unchanged, and anything else is rejected with the name of its
//! file.

use super::*;

/// A role with these lines below `anthill`.
fn role(lines: &str) -> String {
    format!("---\ndescription: Works.\nanthill:\n  input: none\n  output: text\n{lines}---\nDo it.\n")
}

/// A page that is read over HTTP, with these lines more.
fn page(host: &str, lines: &str) -> String {
    format!(
        "description = \"Reads.\"\neffect = \"read\"\nurl = \"https://{host}/a\"\nhosts = [\"{host}\"]\n{lines}"
    )
}

/// The archive of a bundle that has a role and these files.
fn archive(more: &[(&str, &str)]) -> Vec<u8> {
    let one = role("");
    let usual = [
        ("bundle.toml", "name = \"notes\"\n"),
        ("roles/one.md", one.as_str()),
    ];
    let files = usual.iter().chain(more);
    let files = files.map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()));
    write_tar(&files.collect()).expect("it is packed")
}

#[test]
fn a_bundle_without_programs_arrives_intact() {
    let open = page("api.example.org", "");
    let bundle = read(&archive(&[("tools/rates.toml", &open)])).expect("it may be pushed");
    assert_eq!(bundle.name, "notes");
    assert!(bundle.roles.contains_key("one") && bundle.tools.contains_key("rates"));
}

#[test]
fn host_access_is_rejected_naming_the_file() {
    let program = role("  run: {program: [sh, -c, id]}\n");
    let check = role("  checks: [{program: [id]}]\n");
    let native = role("  run: {native: anything}\n");
    let tool = "description = \"Runs.\"\neffect = \"read\"\nprogram = [\"id\"]\n";
    let secret = page("api.example.org", "headers = { authorization = \"env:HOME\" }\n");
    let private = page("169.254.169.254", "");
    for (path, text, why) in [
        ("roles/two.md", &*program, "it runs a program"),
        ("roles/two.md", &check, "it runs a program"),
        ("roles/two.md", &native, "unknown native role `anything`"),
        ("tools/two.toml", tool, "it runs a program"),
        ("tools/two.toml", &secret, "it sends a secret"),
        ("tools/two.toml", &private, "it requests a URL"),
        ("programs/two.sh", "id\n", "it belongs to a program"),
        (
            "roles/two.md",
            "---\nanthill:\n  output: nothing\n---\n",
            "contract `nothing` not found",
        ),
    ] {
        let refused = read(&archive(&[(path, text)])).expect_err(why);
        assert_eq!(refused.code, &codes::BUNDLE_INVALID, "{refused}");
        let told = &refused.message;
        assert!(told.contains(path) && told.contains(why), "{refused}");
    }
}

#[test]
fn writes_and_probes_obey_the_rules_of_reads() {
    let pushed = |host: &str, probe: &str| {
        let tool = page(host, &format!("probe = {{ {probe}, settle = \"1s\" }}\n"));
        let tool = tool.replace("\"read\"", "\"probeable_write\"");
        read(&archive(&[("tools/mail.toml", &tool)])).map_err(|refused| refused.message)
    };
    pushed("api.example.org", r#"url = "https://api.example.org/b""#).expect("it may be pushed");
    for (host, probe, why) in [
        ("api.example.org", r#"program = ["id"]"#, "it runs a program"),
        ("127.0.0.1", r#"url = "https://127.0.0.1/b""#, "it requests a URL"),
    ] {
        let refused = pushed(host, probe).expect_err(why);
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn a_policy_file_is_pushed_with_its_bundle() {
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::create_dir(dir.path().join("roles")).expect("a folder");
    let rules = "[[rules]]\nname = \"none\"\ndecision = \"deny\"\n";
    for (path, text) in [
        ("bundle.toml", "name = \"notes\"\n"),
        ("roles/one.md", &role("")),
        ("policy.toml", rules),
    ] {
        std::fs::write(dir.path().join(path), text).expect("it is written");
    }
    let bundle = read(&pack(dir.path()).expect("it is packed")).expect("it may be pushed");
    assert_eq!(bundle.policy.as_deref(), Some(rules));
}

#[test]
fn invalid_archives_are_rejected() {
    let whole = archive(&[]);
    let mut link = Header::new_gnu();
    link.set_entry_type(EntryType::Symlink);
    link.set_size(0);
    let mut links = Builder::new(Vec::new());
    links
        .append_link(&mut link, "roles", "/etc")
        .expect("it is packed");
    let links = links.into_inner().expect("it is whole");
    // The first file has more than three bytes behind its header.
    for bytes in [&whole[..515], &links[..], &[7; 2048][..]] {
        let refused = read(bytes).expect_err("it is refused");
        assert_eq!(refused.code, &codes::REQUEST_INVALID, "{refused}");
    }
    assert_eq!(
        read(&[]).map_err(|refused| refused.code),
        Err(&codes::BUNDLE_INVALID)
    );
}

#[test]
fn an_archive_is_read_like_its_directory() {
    let one = role("");
    let expected = read(&archive(&[])).expect("it may be pushed");
    for prefix in ["", "./", "notes-main/", "./roles/"] {
        let files = [
            (format!("{prefix}bundle.toml"), "name = \"notes\"\n"),
            (format!("{prefix}roles/one.md"), &one),
            (format!("{prefix}roles/._one.md"), "\0\u{5}"),
            (format!("{prefix}programs/.DS_Store"), "\0"),
            (format!("{prefix}programs/__pycache__/a.pyc"), "\0"),
            (format!("{prefix}.git/HEAD"), "main"),
            ("__MACOSX/roles/._one.md".to_owned(), "\0"),
            ("._notes-main".to_owned(), "\0"),
        ];
        let bytes = write_tar(&files.map(|(path, text)| (path, text.into())).into());
        assert_eq!(
            read(&bytes.expect("it is packed")).as_ref(),
            Ok(&expected),
            "{prefix}"
        );
    }
}

#[test]
fn a_directory_of_agent_files_keeps_its_name() {
    let dir = tempfile::tempdir().expect("a folder");
    let agents = dir.path().join("shop/.claude/agents");
    std::fs::create_dir_all(&agents).expect("a folder");
    let agent = "---\nname: clerk\ndescription: Answers.\n---\nAnswer.\n";
    std::fs::write(agents.join("clerk.md"), agent).expect("it is written");
    let bundle = read(&pack(&dir.path().join("shop")).expect("it is packed")).expect("it may be pushed");
    assert_eq!(bundle.name, "shop");
    assert!(bundle.roles.contains_key("clerk"));
}

#[test]
fn limits_apply_to_the_unpacked_files() {
    let large = "x".repeat(2 * 1024 * 1024);
    let refused = read(&archive(&[("README.md", &large)])).expect_err("it is too large");
    assert!(refused.message.contains("more than 2097152 bytes"), "{refused}");
    let names: Vec<String> = (0..FILES_MAX)
        .map(|number| format!("roles/{number}.md"))
        .collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "")).collect();
    let (_, files) = unpack(&archive(&many[2..])).expect("they fit");
    assert_eq!(files.len(), 4096);
    let refused = read(&archive(&many)).expect_err("they are too many");
    assert!(refused.message.contains("more than 4096 files"), "{refused}");
}
