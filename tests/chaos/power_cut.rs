//! A power cut during a job: everything that was displayed is on disk, and the job resumes to the same brief.
//!
//! After `kill -9` the kernel still has every write, but a power cut leaves only what was synced. The data directory is
//! therefore on its own file-backed file system, which delays writeback for a minute. A copy of the backing file is the
//! state of the disk at a power cut. Requires root and loop devices.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anthill_kit::counterparts::missing;
use anthill_kit::extent::endurance;
use anthill_kit::wait::wait_for;

use crate::fixture::{Colony, SLOW, UNDISTURBED};
use crate::history::History;
use crate::seed::dice;

/// Cuts that must hit a job under way: usually, in full, and where somebody waits for it.
const CUTS: [usize; 3] = [1, 3, 30];

/// Most jobs that are begun for each of them.
const JOBS_PER_CUT_MAX: usize = 4;

/// Where the data directory of the configuration lies, below the workplace.
const MOUNT: &str = "disk";

const DISK_BYTES: u64 = 64 * 1024 * 1024;

/// A file system in a file; taken down when it is dropped.
struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Makes an empty one; `None` where this machine does not allow it.
    fn make(colony: &Colony) -> Option<Self> {
        let image = colony.place.path("disk.img");
        let mount = colony.place.path(MOUNT);
        let file = fs::File::create(&image).expect("a file can be made");
        file.set_len(DISK_BYTES).expect("a file can be sparse");
        fs::create_dir_all(&mount).expect("a folder can be made");
        let disk = Self { image, mount };
        let made = run("mkfs.ext4", &["-q", "-F", &text(&disk.image)]);
        (made && disk.put_in()).then_some(disk)
    }

    fn put_in(&self) -> bool {
        // Metadata is written back after a minute instead of five seconds: nothing lasts that was not synced.
        run(
            "mount",
            &["-o", "loop,commit=60", &text(&self.image), &text(&self.mount)],
        )
    }

    fn take_out(&self) {
        assert!(run("umount", &[&text(&self.mount)]), "a disk can be taken out");
    }

    /// What it holds at this moment, and no more: the cut.
    fn cut(&self) -> PathBuf {
        let held = self.image.with_extension("cut");
        fs::copy(&self.image, &held).expect("the image can be copied");
        held
    }

    /// Puts what was held into its place.
    fn bring_back(&self, held: PathBuf) {
        self.take_out();
        fs::rename(held, &self.image).expect("a file can be renamed");
        assert!(self.put_in(), "the disk can be read after the cut");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run("umount", &[&text(&self.mount)]);
    }
}

/// A disk that kept everything would prove nothing.
#[test]
fn power_cut_loses_unsynced_writes() {
    let colony = Colony::new(SLOW);
    let Some(disk) = Disk::make(&colony) else {
        missing("root, loop devices and `mkfs.ext4`");
        return;
    };
    let file = |name: &str| disk.mount.join(name);
    let synced = fs::File::create(file("synced")).expect("a file can be made");
    synced.sync_all().expect("a file can be synced");
    drop(synced);
    fs::write(file("written"), "soon").expect("a file can be written");
    disk.bring_back(disk.cut());
    assert!(file("synced").exists());
    assert!(!file("written").exists());
}

#[test]
fn displayed_events_survive_a_power_cut() {
    let wanted = endurance(CUTS);
    let mut dice = dice("what_was_shown_outlives_a_power_cut");
    let mut hit = 0;
    let mut shown = 0;
    for job in 0.. {
        if hit == wanted {
            break;
        }
        assert!(job < wanted * JOBS_PER_CUT_MAX, "{hit} of {job} jobs were hit");
        match cut_once(&mut dice) {
            None => {
                missing("root, loop devices and `mkfs.ext4`");
                return;
            }
            Some(events) => {
                hit += usize::from(events > 0);
                shown += events;
            }
        }
    }
    eprintln!("{hit} cuts, {shown} events shown before them, 0 lost");
}

/// Runs one job with a cut; answers how many events had been shown before it, 0 where it hit no job under way.
fn cut_once(dice: &mut fastrand::Rng) -> Option<usize> {
    let colony = Colony::new(SLOW).without_a_step_to_spare();
    let disk = Disk::make(&colony)?;
    let config = colony.place.read("anthill.toml");
    colony.place.write(
        "anthill.toml",
        format!("[data]\ndir = \"{MOUNT}/data\"\n{config}"),
    );
    let mut running = colony.place.launch(colony.run_arguments());
    // Counted in events, not in time: how long a job takes depends on the other tests.
    let events = dice.usize(1..UNDISTURBED.events * 3 / 4);
    let has_ended = wait_for("the moment of the cut", || {
        let has_ended = running.has_ended();
        (has_ended || running.stdout().lines().count() >= events).then_some(has_ended)
    });
    if !has_ended {
        running.stop_short();
    }
    let held = disk.cut();
    let shown = if has_ended { running.end() } else { running.kill() }.stdout();
    disk.bring_back(held);

    let history = told(&colony);
    history.check();
    history.check_holds(&shown);
    let under_way = !has_ended && !history.is_empty() && !history.has_ended();
    if history.is_empty() {
        colony.place.run(colony.run_arguments()).ok();
    } else if !history.has_ended() || colony.brief().is_none() {
        colony.resume().ok();
    }
    let ended = told(&colony);
    history.check_begins(&ended);
    ended.check_ended();
    assert_eq!(
        colony.brief().as_ref(),
        Some(&UNDISTURBED.brief),
        "the same job ends with the same bytes"
    );
    Some(if under_way { shown.lines().count() } else { 0 })
}

fn told(colony: &Colony) -> History {
    colony.history_in(&format!("{MOUNT}/data"))
}

fn run(program: &str, arguments: &[&str]) -> bool {
    let ended = Command::new(program).args(arguments).output();
    ended.is_ok_and(|output| output.status.success())
}

fn text(path: &std::path::Path) -> String {
    path.to_str()
        .expect("a temporary folder's path is text")
        .to_owned()
}
