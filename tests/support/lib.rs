//! Support for tests and benchmarks, internal to this project: processes, clients, load and faults.
//!
//! [`gateway`] starts, kills and asks the real program, and [`gateways`] makes a site of several.
//! [`site`] is a site within one process, and [`settle`] waits until any site is ready. [`mqtt`]
//! and [`raw_kafka`] are clients of our own, [`load`] knows what was acknowledged, and [`crowd`]
//! has clients with sessions. [`shim`], [`recording`] and [`image`] make power cuts, [`clock`]
//! another time, [`relay`] a bad link, and [`lan`] a network that can be cut. [`control`] judges
//! commands and states. The tests of the doors use this package, so it needs no door.

#![allow(missing_docs, clippy::unwrap_used, clippy::print_stdout)]

pub mod bridged;
pub mod burst;
pub mod clock;
pub mod commands;
pub mod control;
pub mod crowd;
pub mod gateway;
pub mod gateways;
pub mod history;
pub mod http_server;
pub mod image;
pub mod influx;
pub mod journal;
pub mod kafka;
pub mod lan;
pub mod load;
pub mod loop_device;
pub mod machines;
pub mod mosquitto;
pub mod mqtt;
pub mod notebook;
pub mod page;
pub mod presence;
pub mod process;
pub mod proxy;
pub mod raw_kafka;
pub mod recording;
pub mod relay;
pub mod s3;
pub mod sensor;
pub mod settle;
pub mod shim;
pub mod site;
pub mod small_disk;
pub mod sparkplug;
pub mod tools;
pub mod transaction;
pub mod tunnel;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use rustix::process::{Resource, getrlimit, setrlimit};

/// Prints one line for the table of `tests/run`: what a test has proved, with its figures.
#[macro_export]
macro_rules! proved {
    ($($format:tt)+) => {
        println!("proved {}: {}", env!("CARGO_CRATE_NAME"), format_args!($($format)+))
    };
}

/// Reports that this machine cannot run the current test. `tests/run` counts it as left out, and
/// not as passed. The test has to return at once.
pub fn leave_out(need: &str) {
    let thread = std::thread::current();
    println!(
        "left out: {} needs {need}",
        thread.name().unwrap_or("a test")
    );
}

/// Leaves the current test out unless the uptime of a gateway's machine can be moved.
#[macro_export]
macro_rules! needs_uptime {
    () => {
        if !$crate::clock::can_move_uptime() {
            return $crate::leave_out("x86-64, to move the uptime");
        }
    };
}

/// Fails unless the text contains these words.
#[track_caller]
pub fn assert_contains(text: &str, words: &str) {
    assert!(text.contains(words), "no {words:?} in:\n{text}");
}

/// Fails unless the text contains each of these parts.
#[track_caller]
pub fn assert_contains_all(text: &str, parts: &[&str]) {
    for words in parts {
        assert_contains(text, words);
    }
}

/// The folder `target/PROFILE`, found from the running test. That is in `build/PACKAGE/HASH/out`.
fn profile_folder() -> PathBuf {
    let test = std::env::current_exe().expect("the path of this program");
    test.ancestors().nth(5).expect("a build folder").into()
}

/// The folder for compiled helpers and scratch folders: inside cargo's build folder.
pub fn scratch_root() -> PathBuf {
    let dir = profile_folder().with_file_name("tmp");
    std::fs::create_dir_all(&dir).expect("the build folder");
    dir
}

/// A folder that goes away with its value, on the disk that holds the build folder.
pub fn scratch() -> tempfile::TempDir {
    tempfile::Builder::new()
        .prefix("t")
        .tempdir_in(scratch_root())
        .expect("a scratch folder")
}

/// The same in memory where the machine has such a place: for folders nobody cuts the power of.
pub fn scratch_in_memory() -> tempfile::TempDir {
    let shm = Path::new("/dev/shm");
    // A container has 64 MB there, which is less than a gateway leaves free on its disk.
    let free = rustix::fs::statvfs(shm).map_or(0, |fs| fs.f_bavail * fs.f_frsize);
    let root = if free >= 1 << 30 {
        shm.to_path_buf()
    } else {
        scratch_root()
    };
    tempfile::Builder::new()
        .prefix("edge-broker-t")
        .tempdir_in(root)
        .expect("a scratch folder")
}

/// An address for a server that has to be told its port. It is the caller's until the process ends.
///
/// A port that is only found free can go to anybody who asks for port 0, before the server starts
/// or while it is away. So a socket stays on it and never listens. Linux then hands the port to
/// nobody by itself, refuses calls to it, and lets a server with `SO_REUSEADDR` listen there.
pub fn reserved_address() -> SocketAddr {
    let (family, kind) = (AddressFamily::INET, SocketType::STREAM);
    let keeper = net::socket_with(family, kind, SocketFlags::CLOEXEC, None).unwrap();
    net::bind(&keeper, &SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    sockopt::set_socket_reuseaddr(&keeper, true).unwrap();
    let address = net::getsockname(&keeper).unwrap();
    std::mem::forget(keeper);
    address.try_into().unwrap()
}

/// The shortest time limit that a test may set. A busy machine can stall a process for seconds.
pub const TIME_LIMIT_MIN: Duration = Duration::from_secs(10);

/// Fails if the times that `round` returns reach `limit` on average, and returns their mean.
///
/// It is for a wait that leaves no other trace. There are so many rounds that they may take
/// [`TIME_LIMIT_MIN`] together, so one stall passes, and a wait in each round does not.
#[track_caller]
pub fn assert_mean_below(limit: Duration, round: impl FnMut() -> Duration) -> Duration {
    let rounds = TIME_LIMIT_MIN.div_duration_f64(limit).ceil() as u32;
    let times: Vec<_> = std::iter::repeat_with(round)
        .take(rounds as usize)
        .collect();
    let mean = times.iter().sum::<Duration>() / rounds;
    assert!(mean < limit, "the mean is not below {limit:?}: {times:?}");
    mean
}

/// Waits until `done` gives a value; fails with `what` after `time`.
#[track_caller]
pub fn eventually<T>(what: &str, time: Duration, mut done: impl FnMut() -> Option<T>) -> T {
    assert!(time >= TIME_LIMIT_MIN, "{time:?} is too short for: {what}");
    let begun = Instant::now();
    loop {
        if let Some(value) = done() {
            return value;
        }
        assert!(begun.elapsed() < time, "not within {time:?}: {what}");
        // Many checks start a program, so a long wait asks less often.
        let pause_ms = (begun.elapsed().as_millis() as u64 / 10).clamp(20, 100);
        std::thread::sleep(Duration::from_millis(pause_ms));
    }
}

/// Waits until `is_done` holds; fails with `what` after `time`.
#[track_caller]
pub fn wait_until(what: &str, time: Duration, mut is_done: impl FnMut() -> bool) {
    eventually(what, time, || is_done().then_some(()));
}

/// The seed that `EDGE_SEED` names, or a random one. It is printed, so that a run can be repeated.
pub fn seed() -> u64 {
    let seed = setting("EDGE_SEED", fastrand::u64(..1 << 32));
    println!("EDGE_SEED={seed}");
    seed
}

/// The seeds of a simulation that always has `count` of them, unless `EDGE_SEED` names a single
/// one, or `EDGE_SIM_SEEDS` another number.
pub fn seeds_of(count: u64) -> std::ops::Range<u64> {
    if std::env::var_os("EDGE_SEED").is_some() {
        let seed = seed();
        return seed..seed + 1;
    }
    0..setting("EDGE_SIM_SEEDS", count)
}

/// Like [`seeds_of`], but for a long simulation, of whose seeds only `EDGE_SIM_PERCENT` are run.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    seeds_of((count * setting("EDGE_SIM_PERCENT", 5)).div_ceil(100))
}

/// Lets this process open as many files as the system allows. Many systems begin with 1,024.
pub fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
}

/// A number from the environment, for longer runs than the normal one.
pub fn setting(name: &str, normal: u64) -> u64 {
    std::env::var(name)
        .ok()
        .map_or(normal, |v| v.parse().expect("a number in the environment"))
}

/// Writes a file that only its owner may read.
pub fn secret_file(path: &Path, text: &str) -> PathBuf {
    std::fs::write(path, format!("{text}\n")).unwrap();
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    path.to_owned()
}

/// Bytes that do not compress, like those of a JPEG file.
pub fn picture(bytes: usize) -> Vec<u8> {
    let mut picture = vec![0; bytes];
    fastrand::Rng::with_seed(bytes as u64).fill(&mut picture);
    picture
}
