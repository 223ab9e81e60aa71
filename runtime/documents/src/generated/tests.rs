//! The program's own output is distinguished from neighbouring files.

use super::*;

#[test]
fn generated_paths_are_distinguished_from_their_neighbours() {
    let mut own = GeneratedPaths::default();
    own.add_data_dir("/work/.data".into());
    own.add_upload_dir("/work/.data/uploads".into());
    own.add_folder("/work/out".into());
    own.add_file("/work/out/brief.md".into());
    own.add_file("/work/notes/brief.md".into());
    let check = |base: &str, full: &str, expected: bool| {
        assert_eq!(
            own.excludes(Path::new(base), Path::new(full)),
            expected,
            "{full} in {base}"
        );
    };
    check("/work", "/work/out", true);
    check("/work", "/work/out/deep/own.md", true);
    check("/work", "/work/output/a.md", false);
    check("/work", "/work/notes/brief.md", true);
    check("/work", "/work/notes/mine.md", false);
    check("/work", "/work/.data/journal", true);
    // Whoever names the folder itself wants what else is in it.
    check("/work/out", "/work/out/mine.md", false);
    check("/work/out", "/work/out/brief.md", true);
    check("/work/out/deep", "/work/out/deep/mine.md", false);
    check("/work/.data", "/work/.data/journal", true);
    check("/work/.data/blobs", "/work/.data/blobs/one", true);
    // A job names what was sent for it, and finds it nowhere else.
    check(
        "/work/.data/uploads/web/b3",
        "/work/.data/uploads/web/b3/a.md",
        false,
    );
    check("/work/.data", "/work/.data/uploads/web/b3/a.md", true);
    check("/work", "/work/.data/uploads/web/b3/a.md", true);
}
