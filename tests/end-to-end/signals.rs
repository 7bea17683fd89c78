//! Signals: nothing that a machine sends by itself ends a gateway or keeps a command.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::{CWD, FileType, Mode};
use rustix::process::{Pid, Signal, kill_process};

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello};
use test_support::{assert_contains, eventually, scratch, wait_until};

const TIMEOUT: Duration = Duration::from_secs(10);

/// logrotate and closing terminals send SIGHUP: it ended the gateway without a word, wills unsent.
#[test]
fn sighup_reads_the_log_levels_again_and_ends_nothing() {
    let dir = scratch();
    let file = dir.path().join("gateway.toml");
    let data = dir.path().join("data");
    fs::write(&file, "").unwrap();
    let config = file.to_str().unwrap();
    let mut gateway = Setup::on(&data).args(&["--config", config]).start();
    let reload = |text: &str| {
        fs::write(&file, text).unwrap();
        gateway.signal(Signal::HUP);
    };
    let says = |words| gateway.wait_for_line(words, TIMEOUT);
    let is_rejected = || gateway.status().to_string().contains("config.rejected");

    reload("[log]\nlevel = \"debug\"\n[storage]\nslices_open_max = 7\n");
    says("log levels are debug; restart the gateway for storage.slices_open_max");
    reload("[log]\nlevel = \"loud\"\n");
    says("alarm config.rejected");
    says("gateway.toml:2: log.level cannot be \"loud\"");
    assert!(is_rejected());
    reload("# The defaults.");
    says("log levels are info");
    // The line is written before the alarm is cleared.
    wait_until("the end of the alarm", TIMEOUT, || !is_rejected());

    for signal in [Signal::USR1, Signal::USR2, Signal::XFSZ] {
        gateway.signal(signal);
    }
    says("SIGUSR2 has no meaning");
    Client::connect(gateway.mqtt(), &Hello::v3("c")).publish_acked("a", b"served");
    assert!(gateway.is_running());
}

#[test]
fn signals_that_ask_for_an_end_get_one_in_order() {
    for signal in [Signal::QUIT, Signal::ALARM] {
        let gateway = Gateway::fresh();
        gateway.signal(signal);
        let status = gateway.wait();
        assert_eq!(status.code(), Some(0), "{signal:?}: {status:?}");
    }
}

/// The log of a slow card takes a while to open, and Ctrl-C did nothing meanwhile. Here the
/// configuration does: a pipe that nobody writes to.
#[test]
fn the_first_signal_ends_a_gateway_that_is_still_starting() {
    let dir = scratch();
    let pipe = dir.path().join("pipe");
    let mode = Mode::RUSR | Mode::WUSR;
    rustix::fs::mknodat(CWD, &pipe, FileType::Fifo, mode, 0).unwrap();
    let mut serve = Command::new(env!("CARGO_BIN_EXE_edge-broker"));
    serve.args(["serve", "--mqtt", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    serve.arg("--config").arg(&pipe);
    let mut serve = serve.arg("--data").arg(dir.path()).spawn().unwrap();
    // Opens once the gateway reads.
    let _writer = fs::OpenOptions::new().write(true).open(&pipe).unwrap();
    kill_process(Pid::from_child(&serve), Signal::TERM).unwrap();
    let status = eventually("its end", TIMEOUT, || serve.try_wait().unwrap());
    assert_eq!(status.code(), Some(0), "{status:?}");
}

/// The shell waited for a next message that nobody would read.
#[test]
fn tail_ends_with_its_reader() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    gateway.ask(&["publish", "plant/a", "first"]);
    let mut tail = Command::new(env!("CARGO_BIN_EXE_edge-broker"));
    tail.args(["tail", "mqtt", "--data"]).arg(dir.path());
    let mut tail = tail.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    let mut reader = BufReader::new(tail.stdout.take().unwrap());
    reader.read_line(&mut line).unwrap();
    assert_contains(&line, "first");
    drop(reader);
    let status = eventually("the end of tail", TIMEOUT, || tail.try_wait().unwrap());
    assert_eq!(status.code(), Some(0), "{status:?}");
}
