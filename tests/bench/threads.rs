//! The kernel's counters for all threads of a server, including those that end meanwhile.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::{Duration, Instant};

use test_support::process::Process;

/// Its exact CPU time. `/proc` has it in steps of 10 ms, which are too coarse for a light load.
#[allow(unsafe_code)]
pub fn cpu(server: &Process) -> Duration {
    let mut clock = 0;
    // SAFETY: zeros are a valid time, and both calls only write to their second argument.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        assert_eq!(
            libc::clock_getcpuclockid(server.pid().cast_signed(), &mut clock),
            0
        );
        assert_eq!(libc::clock_gettime(clock, &mut time), 0);
        time
    };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The CPU time of all children of this process that it has waited for, in steps of 10 ms.
pub fn cpu_of_children() -> std::io::Result<Duration> {
    let text = fs::read_to_string("/proc/self/stat")?;
    let fields = text.rsplit(')').next().unwrap().split_whitespace();
    let ticks: u64 = fields
        .skip(13)
        .take(2)
        .map(|it| it.parse::<u64>().unwrap())
        .sum();
    Ok(Duration::from_millis(10 * ticks))
}

/// Counts for a time how often one of its threads leaves a core, by itself or not.
pub fn switches_within(server: &Process, time: Duration) -> u64 {
    let mut last_seen = switches(server);
    let before: u64 = last_seen.values().sum();
    let begun = Instant::now();
    while begun.elapsed() < time {
        std::thread::sleep(Duration::from_millis(50));
        last_seen.extend(switches(server));
    }
    last_seen.values().sum::<u64>() - before
}

/// The switches so far, by the id of each thread that is still there.
fn switches(server: &Process) -> BTreeMap<OsString, u64> {
    let of_thread = |thread: fs::DirEntry| {
        let text = fs::read_to_string(thread.path().join("status")).ok()?;
        let numbers = text
            .lines()
            .filter_map(|line| line.split("ctxt_switches:").nth(1));
        let sum = numbers.map(|it| it.trim().parse::<u64>().unwrap()).sum();
        Some((thread.file_name(), sum))
    };
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid()));
    threads
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(of_thread)
        .collect()
}
