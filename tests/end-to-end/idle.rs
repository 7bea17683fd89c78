//! The cost of a gateway that has nothing to do.

use std::fs;
use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Setup};
use test_support::{scratch, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// How often the threads whose names begin so have gone to sleep.
fn sleeps(gateway: &Gateway, name: &str) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", gateway.pid())).unwrap();
    let of_thread = |thread: fs::DirEntry| {
        let own_name = fs::read_to_string(thread.path().join("comm")).ok()?;
        let status = format!("task/{}/status", thread.file_name().display());
        (own_name.starts_with(name)).then(|| gateway.figure(&status, "voluntary_ctxt_switches:"))?
    };
    threads.flatten().filter_map(of_thread).sum()
}

#[test]
fn periodic_work_shares_one_tick_a_second() {
    let dir = scratch();
    let gateway = Setup::on(dir.path()).start();
    let all = || {
        ["async-io", "smol-", "doors"]
            .map(|name| sleeps(&gateway, name))
            .iter()
            .sum::<u64>()
    };
    wait_until("fewer than 8 wake-ups a second", TIMEOUT, || {
        let begun = Instant::now();
        let before = all();
        std::thread::sleep(Duration::from_secs(2));
        (1..8 * begun.elapsed().as_secs()).contains(&(all() - before))
    });
}

#[test]
fn threads_for_blocking_work_end_when_there_is_none() {
    let gateway = Setup::fresh().start();
    let has_some = || sleeps(&gateway, "blocking-") > 0;
    wait_until("a thread that reads files", TIMEOUT, has_some);
    wait_until("its end", TIMEOUT, || !has_some());
}
