//! Versions 0.2 and 0.3 would take journals and packs for damage, so they must refuse such a
//! folder and leave it as it is.

use std::path::Path;
use std::process::Command;

use test_support::clock::{Clocks, DAY};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{Network, SMALL, has};
use test_support::recording::Folder;
use test_support::{assert_contains, journal, proved, scratch};

use crate::update::programs_before_0_4;

/// Tries `serve`, and the commands that read the folder of a stopped gateway.
fn assert_refused(dir: &Path) {
    let before = Folder::read(dir);
    for release in programs_before_0_4() {
        let mut setup = Setup::on(dir);
        setup.program = Some(release.clone());
        let ended = setup.try_start().err().expect("the release does not start");
        assert!(!ended.status.success());
        assert_contains(&ended.said.join("\n"), journal::BARRIER);
        for args in [["backup", "-"], ["export", "mqtt"]] {
            let out = Command::new(release)
                .args(args)
                .arg("--data")
                .arg(dir)
                .output();
            assert!(!out.unwrap().status.success(), "{release:?} {args:?}");
        }
        let after = Folder::read(dir);
        assert_eq!(before.names, after.names, "{release:?}");
        let after = after.by_path();
        for (path, bytes) in before.by_path() {
            // The lock has only the id of the process that took it last.
            assert!(
                path == "lock" || after[&path] == bytes,
                "{release:?} changed {path}"
            );
        }
    }
}

/// Publishes enough lone messages for several laps of a small journal, and so for packs.
fn fill(gateway: &Gateway, store: &Path) -> Vec<String> {
    (0..100)
        .flat_map(|_| journal::fill(gateway, store, "a"))
        .collect()
}

#[test]
fn long_releases_leave_an_updated_folder_untouched_after_a_stop_and_after_a_kill() {
    test_support::needs_uptime!();
    for release in programs_before_0_4() {
        let folder = scratch();
        let machine = scratch();
        let clocks = Clocks::up_for(&machine.path().join("clocks"), DAY);
        let mut setup = Setup::on(folder.path()).config(SMALL).clock(&clocks);
        setup.program = Some(release.clone());
        test_support::gateways::publish(&setup.start(), "old");
        setup.program = None;
        journal::await_new_format(&setup.start(), &clocks, folder.path());
        let mut sent = vec!["old".to_owned()];
        for end in [Gateway::kill9, |it: Gateway| assert!(it.stop().0.success())] {
            let gateway = setup.start();
            sent.extend(fill(&gateway, folder.path()));
            end(gateway);
            assert_refused(folder.path());
        }
        assert_eq!(setup.start().values("mqtt"), sent);
    }
    proved!(
        "{} releases leave a folder with a journal untouched",
        programs_before_0_4().len()
    );
}

#[test]
fn long_releases_leave_a_restored_folder_untouched() {
    let folder = scratch();
    let [old, new, file] = ["old", "new", "a.ebk"].map(|it| folder.path().join(it));
    let gateway = Gateway::start(&old);
    let sent = fill(&gateway, &old);
    gateway.ask(&["backup", file.to_str().unwrap()]);
    test_support::gateway::ask_on(&new, &["restore", file.to_str().unwrap()]);
    assert_refused(&new);
    assert_eq!(Gateway::start(&new).values("mqtt"), sent);
}

#[test]
fn long_releases_leave_a_killed_pair_and_its_spool_untouched() {
    let network = Network::new();
    let settings = format!("referee = \"none\"\nspool_after_ms = 200\n{SMALL}");
    let (leader, follower) = network.pair(&settings);
    let mut sent = fill(&follower, &network.data(2));
    leader.kill9();
    sent.extend(fill(&follower, &network.data(2).join("spool")));
    follower.kill9();
    (1..=2).for_each(|number| assert_refused(&network.data(number)));
    for gateway in &[1, 2].map(|number| network.start(number, &settings)) {
        has(gateway, &Vec::from_iter(sent.iter().map(String::as_str)));
    }
}

#[test]
fn long_version_0_3_serves_a_folder_again_whose_update_was_rolled_back() {
    let (mut setup, mut sent) = (Setup::fresh(), Vec::new());
    let release = programs_before_0_4().first();
    for program in [release, None, release] {
        setup.program = program.cloned();
        for end in [|it: Gateway| assert!(it.stop().0.success()), Gateway::kill9] {
            let gateway = setup.start();
            for _ in 0..100 {
                sent.push(journal::unique_text());
                test_support::gateways::publish(&gateway, sent.last().unwrap());
            }
            assert_eq!(gateway.values("mqtt"), sent);
            end(gateway);
        }
    }
}
