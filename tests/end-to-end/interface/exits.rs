//! Exit codes, each in a situation that causes it.

use std::net::TcpListener;
use std::process::ExitStatus;

use super::Facts;
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::mqtt::SOON;
use test_support::{reserved_address, scratch, wait_until};

pub fn observe() -> Facts {
    let mut facts = Facts::new();
    let mut note = |when: &str, status: ExitStatus| {
        facts.insert(format!("exit {when}: {}", status.code().unwrap()));
    };
    of_commands(&mut note);
    of_serve(&mut note);
    of_status(&mut note);
    of_reload(&mut note);
    of_central(&mut note);
    facts
}

fn of_commands(mut note: impl FnMut(&str, ExitStatus)) {
    let folder = scratch();
    let (data, wrong) = (folder.path().join("data"), folder.path().join("wrong.toml"));
    std::fs::write(&wrong, "[mqtt]\nhold_s_max = \"long\"\n").unwrap();
    let run = |args: &[&str]| command_on(&data, args).status;
    note("status without a gateway", run(&["status"]));
    note("publish without a gateway", run(&["publish", "a/b", "1"]));
    note("an unknown flag", run(&["status", "--no-such-flag"]));
    let check = ["check-config", wrong.to_str().unwrap()];
    note("check-config of a wrong file", run(&check));
    let gateway = Gateway::start(&data);
    note("status while all is well", run(&["status"]));
    note("publish", run(&["publish", "a/b", "1"]));
    let (describe, delete) = (["topic", "describe", "none"], ["topic", "delete", "mqtt"]);
    note("topic describe of an unknown topic", run(&describe));
    note("topic delete without a terminal", run(&delete));
    let second = Setup::on(&data);
    note("serve on a folder that is in use", refused(&second));
    note("serve after SIGTERM", gateway.stop().0);
}

fn of_serve(mut note: impl FnMut(&str, ExitStatus)) {
    let folder = scratch();
    let (data, file) = (folder.path().join("data"), folder.path().join("file"));
    std::fs::write(&file, "").unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let wrong = Setup::on(&data).config("no_such_key = 1");
    note("serve with a wrong file", refused(&wrong));
    let busy = Setup::on(&data).listeners(&format!("[[mqtt.listener]]\naddress = \"{address}\""));
    note("serve at a port that is in use", refused(&busy));
    let blocked = Setup::on(&file.join("data"));
    note("serve on a folder that cannot be made", refused(&blocked));
}

fn of_status(mut note: impl FnMut(&str, ExitStatus)) {
    let mut note_at = |when: &str, degree: &str, setup: Setup| {
        let gateway = setup.start();
        wait_until(degree, SOON, || {
            gateway.run(&["publish", "a/b", "1"]);
            gateway.status()["verdict"]["degree"] == degree
        });
        note(when, gateway.run(&["status"]).status);
    };
    let cut_off = Setup::fresh().central(&reserved_address().to_string());
    note_at("status while central is away", "degraded", cut_off);
    let full = Setup::fresh().config("[storage]\nfree_bytes_min = \"1TiB\"");
    note_at("status while the disk is full", "not-storing", full);
}

fn of_reload(mut note: impl FnMut(&str, ExitStatus)) {
    let folder = scratch();
    let file = folder.path().join("gateway.toml");
    std::fs::write(&file, "").unwrap();
    let setup = Setup::on(&folder.path().join("data")).file(&file);
    let doors = ["--mqtt", "127.0.0.1:0", "--kafka", "", "--admin", ""];
    let gateway = setup.args(&doors).start();
    for (when, text) in [
        ("reload", "[mqtt]\nhold_s_max = 5"),
        ("reload that needs a restart", "[site]\nname = \"other\""),
        ("reload of a wrong file", "no_such_key = 1"),
    ] {
        std::fs::write(&file, text).unwrap();
        note(when, gateway.run(&["reload"]).status);
    }
}

fn of_central(mut note: impl FnMut(&str, ExitStatus)) {
    let away = reserved_address().to_string();
    let gateway = Setup::fresh().central(&away).start();
    let (check, fleet) = (["central", "check"], ["fleet", "--central", &away]);
    note(
        "central check while central is away",
        gateway.run(&check).status,
    );
    note("fleet while central is away", gateway.run(&fleet).status);
}

fn refused(setup: &Setup) -> ExitStatus {
    setup.try_start().err().expect("a refused start").status
}
