//! Creating a database at a path that already has files.

use std::os::unix::fs::PermissionsExt as _;

use super::*;

const FILE: &str = "new.db";

fn with_a_table(conn: &mut Connection) -> rusqlite::Result<()> {
    conn.execute_batch("CREATE TABLE ants (name TEXT) STRICT")
}

fn ants(path: &Path) -> u32 {
    let conn = Connection::open(path).expect("it opens");
    let count = conn.query_row("SELECT count(*) FROM ants", [], |row| row.get(0));
    count.expect("the table is there")
}

/// The log of a database that was deleted by hand brought its rows back, and pages that the new one did not have.
#[test]
fn leftover_files_do_not_affect_a_new_database() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join(FILE);
    let log = folder.path().join(format!("{FILE}-wal"));
    create(folder.path(), FILE, with_a_table).expect("it is made");
    let older = Connection::open(&path).expect("it opens");
    older
        .execute("INSERT INTO ants VALUES ('queen')", [])
        .expect("it is written");
    let left = fs::read(&log).expect("the log holds the row");
    drop(older);
    fs::remove_file(&path).expect("it is deleted");
    fs::write(&log, left).expect("the log is there again");
    fs::write(folder.path().join(format!("{FILE}.new")), "half a draft").expect("a draft");
    create(folder.path(), FILE, with_a_table).expect("it is made again");
    assert_eq!(ants(&path), 0);
    let names = fs::read_dir(folder.path()).expect("it is read").count();
    assert_eq!(names, 1, "the database is alone");
    let mode = fs::metadata(&path).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn existing_database_is_left_unchanged() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join(FILE), "").expect("a file as older programs left it");
    create(folder.path(), FILE, |_| unreachable!("there is one")).expect("nothing is to be done");
    assert_eq!(fs::read(folder.path().join(FILE)).expect("it is there"), b"");
}
