//! `uplink skip` while a server refuses everything.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use test_support::gateway::program;
use test_support::http_server::{Response, serve};
use test_support::mqtt::Hello;
use test_support::process::Process;

use super::*;

const COUNT: usize = 300;

fn await_blocked(gateway: &Gateway, name: &str) {
    wait_until("the uplink is blocked", TIME, || {
        let said = gateway.command(&format!("uplink skip {name} --dry-run"));
        said.contains("would try")
    });
}

/// Fills nearly half of a log, and skips until it says that no more fits.
fn loses_nothing<T>(name: &str, section: &str, start_server: impl FnOnce() -> T) {
    let folder = scratch();
    let file = folder.path().join("a.toml");
    let set_limit = |limit: &str| {
        let log = format!("bytes_max = '{limit}'\nslice_bytes = '4MiB'\ncompression = 'none'");
        std::fs::write(&file, format!("{section}\n[storage]\n{log}")).unwrap();
    };
    set_limit("16MiB");
    let gateway = Setup::fresh()
        .args(&["--config", file.to_str().unwrap()])
        .start();
    let mut camera = gateway.connect(&Hello::v5("camera"));
    for _ in 0..COUNT / 10 {
        let picture = || Vec::from_iter((0..20_000).map(|_| fastrand::alphanumeric() as u8));
        for id in [(); 10].map(|()| camera.publish("plant/camera", &picture(), 1, false)) {
            assert!(camera.reason_of(id, TIME).unwrap() < 0x80);
        }
    }
    let _server = start_server();
    for _ in 0..2 {
        await_blocked(&gateway, name);
        let said = gateway.refusal(&["uplink", "skip", name]);
        assert_contains_all(&said, &["push messages out", "storage.bytes_max"]);
    }
    assert_eq!(gateway.log("mqtt").len(), COUNT);
    assert!((1..COUNT).contains(&gateway.log("_dead_letter").len()));

    set_limit("128MiB");
    gateway.command("reload");
    wait_until("the rest is skipped", TIME, || {
        gateway.run(&["uplink", "skip", name]);
        uplink(&gateway, name)["waiting"] == 0
    });
    assert_eq!(gateway.log("_dead_letter").len(), COUNT);
}

fn hook(hangs: Arc<AtomicBool>) -> String {
    let address = serve(move |_| {
        wait_until("the server may answer", TIME, || !hangs.load(SeqCst));
        Response(500, "", "the database is away".into())
    });
    format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{address}/'")
}

#[test]
fn it_stops_before_the_log_overflows_at_a_webhook() {
    loses_nothing("hook", &hook(Arc::default()), || ());
}

#[test]
fn it_stops_before_the_log_overflows_at_kafka() {
    let central = Gateway::fresh();
    central.command("topic set mqtt max.message.bytes=2000");
    let address = central.kafka_address();
    let section = format!("[central]\nbootstrap = ['{address}']\non_rejected = 'park'\n{QUICK}");
    loses_nothing("central", &section, || ());
}

#[test]
fn it_stops_before_the_log_overflows_at_a_broker() {
    let folder = scratch();
    let rights = test_support::secret_file(&folder.path().join("acl"), "topic read #\n");
    let address = reserved_address();
    let listener = format!("[[mqtt.listener]]\naddress = '{address}'\nacl_file = {rights:?}\n");
    let broker = Setup::fresh().listeners(&listener);
    loses_nothing("cloud", &mqtt_uplink("cloud", address), || broker.start());
}

#[test]
fn ctrl_c_says_that_it_goes_on() {
    let (hangs, folder) = (Arc::<AtomicBool>::default(), scratch());
    let gateway = Setup::on(folder.path())
        .config(&hook(hangs.clone()))
        .start();
    publish(&gateway, &["1"]);
    await_blocked(&gateway, "hook");
    hangs.store(true, SeqCst);
    let args = ["uplink", "skip", "hook", "--data"];
    let mut command = Process::merged(program().args(args).arg(folder.path()));
    gateway.wait_for_line("skipping the refused messages", TIME);
    command.signal(rustix::process::Signal::INT);
    wait_until("the command ends", TIME, || command.has_ended());
    assert_contains_all(&command.all_said(), &["goes on", "restart"]);
    hangs.store(false, SeqCst);
    gateway.command("uplink flush hook");
    assert_eq!(gateway.values("_dead_letter"), ["1"]);
}
