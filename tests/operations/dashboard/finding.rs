//! Finding a device on a phone: the first one, twins, a flood, a session, rules and the fleet.

use std::process::Command;

use serde_json::json;
use test_support::gateway::{Gateway, Setup, get, program};
use test_support::mqtt::{Client, Hello, SOON, frame, string};
use test_support::process::Process;
use test_support::{assert_contains_all, reserved_address, scratch, tools, wait_until};

use super::browser::converse;
use super::{link, patient};

const ACT: &str = "[[rule]]\nname = 'act'\nfrom = 'mqtt'\npublish = 'topic'\npayload = 'NULL'\n\
                   expiry_s = 0\n";
const OLD: &str = "[[rule]]\nname = 'old'\nfrom = 'mqtt'\nto = 'old'\nwhere = 'FALSE'\n";

/// Two devices throw each other out, and a third has a wrong password.
fn clash(gateway: &Gateway) -> Client {
    let mut older = gateway.connect(&patient("twin"));
    for _ in 0..6 {
        let newer = gateway.connect(&patient("twin"));
        older.until_closed(SOON).unwrap();
        older = newer;
    }
    Client::connack_code(gateway.mqtt(), &Hello::v3("rogue").login("anna", "guess"));
    older
}

/// Sends more than `steady` has ever sent, but nothing on the connection that stays.
fn flood(gateway: &Gateway) -> Client {
    let hello = Hello::v3("waterfall");
    let mut client = gateway.connect(&hello);
    for _ in 0..299 {
        client.publish("flood", b"1", 0, false);
    }
    client.publish_acked("flood", b"1");
    client.leave();
    gateway.connect(&hello)
}

/// Queues three messages for an absent client, and two that expire after a second.
fn queue(gateway: &Gateway) {
    let session = Hello::v3("display").persistent();
    gateway.subscriber(&session, "orders", 1).leave();
    let mut sender = gateway.connect(&Hello::v5("sender"));
    for (id, expiry_s) in (1..).zip([1_u32, 3600, 1, 3600, 3600]) {
        let (topic, expiry) = (string("orders"), expiry_s.to_be_bytes());
        sender.send(&frame(
            0x32,
            &[&topic[..], &[0, id, 5, 0x02], &expiry, b"x"].concat(),
        ));
        sender.puback();
    }
}

/// Publishes until more than a thousand messages wait, and their number does not end with 0.
fn fill_backlog(gateway: &Gateway) {
    let mut client = gateway.connect(&Hello::v3("filler"));
    for _ in 0..1000 {
        client.publish("filler", b"1", 0, false);
    }
    wait_until("the backlog", SOON, || {
        client.publish_acked("filler", b"1");
        let waiting = gateway.status()["uplinks"][0]["waiting"].as_u64().unwrap();
        waiting > 1000 && !waiting.is_multiple_of(10)
    });
}

/// Serves the page of a fleet in which the settings of `south` differ.
fn fleet(gateway: &Gateway, address: &str) -> Process {
    let mut reporter = gateway.connect(&Hello::v3("reporter"));
    for (name, settings) in [("north", "a1"), ("west", "a1"), ("south", "b2")] {
        let record = json!({
            "name": name,
            "settings": settings,
            "time_ms": base::wall_ms(),
            "interval_s": 3600,
        });
        reporter.retain_acked(
            &format!("edge-status/{name}"),
            record.to_string().as_bytes(),
        );
    }
    let uplink = format!("mqtt://{}", gateway.mqtt());
    let fleet =
        Process::merged(program().args(["fleet", "--uplink", &uplink, "--listen", address]));
    wait_until("the fleet is read", SOON, || {
        get(address.parse().unwrap(), "/fleet.json").is_ok_and(|it| it.1.contains("south"))
    });
    fleet
}

#[test]
fn a_phone_shows_how_to_connect_and_which_device_needs_attention() {
    let (hub, home) = (Gateway::fresh(), scratch());
    hub.add_user("somebody", "");
    let file = home.path().join("edge-broker.toml");
    let uplink = format!("[[uplink]]\nname = 'hub'\nmqtt = 'mqtt://{}'\n", hub.mqtt());
    std::fs::write(&file, format!("{uplink}{ACT}{OLD}")).unwrap();
    let setup = Setup::fresh().file(&file).local_anonymous();
    let ports = [
        "--mqtt",
        "127.0.0.1:0",
        "--admin",
        "127.0.0.1:0",
        "--kafka",
        "",
    ];
    let gateway = setup.args(&ports).start();
    gateway.add_user("anna", "");
    let page = reserved_address().to_string();
    let input = json!({ "link": link(&gateway), "fleet": format!("http://{page}/") });
    let (mut clients, mut programs) = (Vec::new(), Vec::new());
    converse("finding.js", &input, |step| match *step {
        ["shell", line] => drop(tools::stdout_of(Command::new("sh").args(["-c", line]))),
        ["clash"] => clients.push(clash(&gateway)),
        ["steady"] => {
            let mut steady = gateway.connect(&Hello::v3("steady"));
            (0..20).for_each(|_| drop(steady.publish_acked("steady", b"1")));
            clients.push(steady);
        }
        ["flood"] => clients.push(flood(&gateway)),
        ["queue"] => queue(&gateway),
        ["remove a rule"] => {
            std::fs::write(&file, format!("{uplink}{ACT}")).unwrap();
            gateway.command("reload");
        }
        ["backlog"] => fill_backlog(&gateway),
        ["fleet"] => programs.push(fleet(&gateway, &page)),
        _ => panic!("{step:?}"),
    });
    wait_until("the command ranks by the rate", SOON, || {
        clients.push(flood(&gateway));
        gateway.json("clients --sort in")["items"][0]["client"] == "waterfall"
    });
    assert_contains_all(&gateway.command("clients --gone twin"), &["left 6 times"]);
    wait_until(
        "the command counts the expired messages apart",
        SOON,
        || {
            let table = gateway.command("sessions display");
            let words = Vec::from_iter(table.split_whitespace()).join(" ");
            words.contains("WAITING EXPIRED") && words.contains("display 3 2 1")
        },
    );
}
