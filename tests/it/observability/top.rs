//! Tests of `anthill top`, in a terminal and with machine-readable output.

use anthill_kit::wait::wait_for;
use rustix::process::Signal;

use crate::served::questions::release;
use crate::served::rig::Served;

#[test]
fn top_survives_a_daemon_restart_and_restores_the_terminal() {
    let served = Served::start("");
    let place = &served.place;
    release(place, "");
    place.run(["run", "job.toml", "--quiet"]).refused(3, "AH0509");

    let asks = "! release: `approve` asks: Publish it? (yes, no)";
    let page = place.run(["top"]).ok();
    assert!(page.contains(asks) && !page.contains('\u{1b}'), "{page}");
    let page = place.run(["top", "--json"]).json();
    assert_eq!(page["needs"][0]["about"], "release", "{page}");
    assert_eq!(page["jobs"][0]["status"], "paused", "{page}");

    let mut top = place.in_terminal(["top"], (80, 24));
    top.wait_for(asks);
    top.wait_for("> release ");
    top.press("\r");
    top.wait_for(" draft ");
    let served = served.after_kill_and(|| top.wait_for("! NO RESPONSE since "));
    wait_for("the daemon that is back", || {
        (!top.screen().contains("NO RESPONSE")).then_some(())
    });
    top.press("q");
    assert_eq!(top.end(), (Some(0), true));

    let top = served.place.in_terminal(["top"], (80, 24));
    top.wait_for(asks);
    top.signal(Signal::TERM);
    assert_eq!(top.end(), (Some(130), true));
}
