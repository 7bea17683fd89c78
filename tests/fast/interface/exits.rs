//! Exit codes, each in a situation that causes it.

use std::net::TcpListener;
use std::process::ExitStatus;

use super::Facts;
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::mqtt::SOON;
use test_support::{eventually, reserved_address, scratch};

pub fn observe() -> Facts {
    let all = of_commands()
        .into_iter()
        .chain(of_serve())
        .chain(of_status());
    let fact =
        |(when, status): (&str, ExitStatus)| format!("exit {when}: {}", status.code().unwrap());
    all.map(fact).collect()
}

fn of_commands() -> Vec<(&'static str, ExitStatus)> {
    let folder = scratch();
    let (data, wrong) = (folder.path().join("data"), folder.path().join("wrong.toml"));
    std::fs::write(&wrong, "[mqtt]\nhold_s_max = \"long\"\n").unwrap();
    let run = |args: &[&str]| command_on(&data, args).status;
    let mut all = vec![
        ("status without a gateway", run(&["status"])),
        ("publish without a gateway", run(&["publish", "a/b", "1"])),
        ("an unknown flag", run(&["status", "--no-such-flag"])),
        (
            "check-config of a wrong file",
            run(&["check-config", wrong.to_str().unwrap()]),
        ),
    ];
    let gateway = Gateway::start(&data);
    all.extend([
        ("status while all is well", run(&["status"])),
        ("publish", run(&["publish", "a/b", "1"])),
        (
            "topic describe of an unknown topic",
            run(&["topic", "describe", "none"]),
        ),
        (
            "topic delete without a terminal",
            run(&["topic", "delete", "mqtt"]),
        ),
        (
            "serve on a folder that is in use",
            refused(&Setup::on(&data)),
        ),
        ("serve after SIGTERM", gateway.stop().0),
    ]);
    all
}

fn of_serve() -> Vec<(&'static str, ExitStatus)> {
    let folder = scratch();
    let (data, file) = (folder.path().join("data"), folder.path().join("file"));
    std::fs::write(&file, "").unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listener = format!(
        "[[mqtt.listener]]\naddress = \"{}\"",
        taken.local_addr().unwrap()
    );
    vec![
        (
            "serve with a wrong file",
            refused(&Setup::on(&data).config("no_such_key = 1")),
        ),
        (
            "serve at a port that is in use",
            refused(&Setup::on(&data).listeners(&listener)),
        ),
        (
            "serve on a folder that cannot be made",
            refused(&Setup::on(&file.join("data"))),
        ),
    ]
}

fn of_status() -> Vec<(&'static str, ExitStatus)> {
    let status_at = |degree: &str, setup: Setup| {
        let gateway = setup.start();
        eventually(degree, SOON, || {
            gateway.run(&["publish", "a/b", "1"]);
            (gateway.status()["verdict"]["degree"] == degree).then_some(())
        });
        gateway.run(&["status"]).status
    };
    let (first, second) = (scratch(), scratch());
    let cut_off = Setup::on(first.path()).central(&reserved_address().to_string());
    let full = Setup::on(second.path()).config("[storage]\nfree_bytes_min = \"1TiB\"");
    vec![
        (
            "status while central is away",
            status_at("degraded", cut_off),
        ),
        (
            "status while the disk is full",
            status_at("not-storing", full),
        ),
    ]
}

fn refused(setup: &Setup) -> ExitStatus {
    setup.try_start().err().expect("a refused start").status
}
