//! Real firmware on an emulated Cortex-M3 against the real gateway: nothing lost, nothing twice.
//!
//! Needs QEMU and Rust's core library for the microcontroller. `tests/run device` installs them;
//! plain `cargo test` does not run this. `EDGE_SEED=N` repeats the faults of an earlier run.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

#[path = "device/c_library.rs"]
mod c_library;
#[path = "device/c_sensor.rs"]
mod c_sensor;

use std::path::Path;
use std::process::Command;

use test_support::gateway::Setup;
use test_support::sensor::{KEY_HEX, serial_line};
use test_support::{proved, scratch};

/// Output of `examples/firmware/run`, and whether it ended with PASS.
fn trial(arguments: &str) -> (String, bool) {
    let mut run = Command::new("../examples/firmware/run");
    // Without arguments it runs as the manual prints it, and has to find a gateway by itself.
    if !arguments.is_empty() {
        run.args(["--gateway", env!("CARGO_BIN_EXE_edge-broker")]);
    }
    run.args(arguments.split_whitespace());
    if let Ok(seed) = std::env::var("EDGE_SEED") {
        run.args(["--seed", &seed]);
    }
    let out = run.output().unwrap();
    let said = String::from_utf8_lossy(&out.stdout).into_owned();
    println!("{said}{}", String::from_utf8_lossy(&out.stderr));
    (said, out.status.success())
}

/// The line with the count.
fn verdict(said: &str) -> &str {
    let mut lines = said.lines();
    lines.find(|line| line.contains("sent")).unwrap_or_default()
}

#[test]
fn every_message_of_real_firmware_is_in_the_log_once() {
    for arguments in ["", "--messages 2000 --serial"] {
        let (said, is_pass) = trial(arguments);
        assert!(is_pass, "{arguments}: {}", verdict(&said));
        proved!("{}", verdict(&said));
    }
}

/// A count that cannot fail proves nothing.
#[test]
fn the_count_notices_messages_that_the_gateway_cannot_know_again() {
    let (said, is_pass) = trial("--quick --forgetful");
    let verdict = verdict(&said);
    assert!(!is_pass && verdict.contains("lost 0"), "{verdict}");
    assert!(!verdict.contains("twice 0"), "{verdict}");
}

#[test]
fn the_unit_tests_of_the_count_pass() {
    let mut test = Command::new("cargo");
    test.args("test -p trial --target-dir ../../target/trial".split(' '));
    assert!(
        test.current_dir("../examples/firmware")
            .status()
            .unwrap()
            .success()
    );
}

/// `EDGE_TARGETS` names more of them than the one that is no Cortex-M.
#[test]
fn long_firmware_builds_for_other_processors() {
    let targets = std::env::var("EDGE_TARGETS");
    let targets = targets.unwrap_or("riscv32imc-unknown-none-elf".into());
    for target in targets.split_whitespace() {
        let (_, is_built) = trial(&format!("--build {target}"));
        assert!(is_built, "{target}");
        proved!("the firmware builds for {target}");
    }
}

#[test]
fn long_the_example_for_embassy_compiles() {
    let mut check = Command::new("cargo");
    check.args(["check", "--target-dir", "../target/embassy"]);
    check.args([
        "--manifest-path",
        "../firmware-client/examples/embassy/Cargo.toml",
    ]);
    assert!(check.status().unwrap().success());
}

#[test]
fn the_client_is_as_small_as_promised_and_serves_c() {
    for script in ["size/run", "c/run"] {
        let mut run = Command::new(format!("../firmware-client/{script}"));
        let out = run.output().unwrap();
        let said = String::from_utf8_lossy(&out.stdout).into_owned();
        println!("{said}{}", String::from_utf8_lossy(&out.stderr));
        assert!(out.status.success(), "{script}");
        let sizes = said.lines().filter(|line| line.contains("bytes of flash"));
        sizes.for_each(|line| proved!("{line}"));
    }
    check_c_board();
}

/// `c/run` has built a board on an RS-485 line, which keeps its outbox over a power cut.
fn check_c_board() {
    let (dir, (line, port)) = (scratch(), serial_line());
    let config = format!("[[device.serial]]\npath = {port:?}\naddresses = [7]");
    let gateway = Setup::fresh().config(&config).start();
    gateway.ask(&["device", "add", "press-7", "--key", KEY_HEX]);
    let target = std::env::var("CARGO_TARGET_DIR").unwrap_or("../target".into());
    let board_with = |flash: &str, words: &str| {
        let mut board = Command::new(Path::new(&target).join("c/board"));
        board.arg(dir.path().join(flash)).args(words.split(' '));
        let out = board.stdin(line.try_clone().unwrap()).output().unwrap();
        assert!(out.status.success(), "{words}: {out:?}");
        String::from_utf8(out.stdout).unwrap()
    };
    let board = |words: &str| board_with("flash", words);
    board("queue one two");
    assert_eq!(board("sealed"), "the gateway does not seal\n");
    board("queue three");
    for _ in 0..2 {
        assert_eq!(board("send"), "all messages are acknowledged\n");
        assert_eq!(gateway.values("mqtt"), ["one", "two", "three"]);
    }
    gateway.command("publish --retain dev/press-7/reset retained");
    assert_eq!(board("reset"), "dev/press-7/reset retained\n");
    gateway.command("publish dev/press-7/reset first");
    gateway.command("publish dev/press-7/reset second");
    assert_eq!(board("reset"), "dev/press-7/reset first\n");
    assert_eq!(board("reset"), "dev/press-7/reset second\n");

    // Three outages of 48 wakes each take the outbox around its 16 kB.
    for outage in 0..3 {
        let readings = Vec::from_iter((0..48).map(|wake| format!("{outage}{wake:0100}")));
        for reading in &readings {
            board_with("stm32l0", &format!("queue {reading}"));
        }
        board_with("stm32l0", "send");
        assert!(gateway.values("mqtt").ends_with(&readings));
    }
}
