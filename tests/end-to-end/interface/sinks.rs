//! JSON fields and metrics of a gateway with an archive, an HTTP uplink, presence and quotas.

use super::Facts;
use super::answers::{add_json, add_status, ask};
use test_support::gateway::{Setup, ask_on};
use test_support::gateways::raises;
use test_support::mqtt::Hello;
use test_support::{presence, reserved_address, scratch};

pub fn observe() -> Facts {
    let (mut facts, folder) = (Facts::new(), scratch());
    let [data, file, usb] = ["data", "gw.toml", "usb"].map(|name| folder.path().join(name));
    let config = format!(
        "[site]\nname = 'north'\n\
         [mqtt]\npresence_topic = 'presence/{{client}}'\npresence_delay_s = 0\n\
         [[uplink]]\nname = 'usb'\nfolder = {usb:?}\n\
         [[uplink]]\nname = 'hook'\nhttp = 'http://{}/'\n",
        reserved_address()
    );
    std::fs::write(&file, &config).unwrap();
    let file = file.to_str().unwrap();
    let said = ask_on(
        &data,
        &["uplink", "init", "usb", "--json", "--config", file],
    );
    add_json(&mut facts, "uplink init", said.as_bytes());

    let gateway = Setup::on(&data).config(&config).start();
    let password = gateway.add_user("press", "--publish #");
    let quota = "--messages-per-s 50 --publish-bytes-per-s 1MiB --fetch-bytes-per-s 1MiB \
                 --connections 4";
    ask(&mut facts, &gateway, &format!("user set: press {quota}"));
    ask(&mut facts, &gateway, &format!("group set: line {quota}"));
    let mut device = gateway.connect(&Hello::v3("press").login("press", &password));
    device.publish_acked("plant/oven", b"1");
    device.leave();
    let message = presence::await_state(&gateway, "press", "disconnect");
    add_json(&mut facts, "a presence", message.to_string().as_bytes());
    raises(&gateway, "central.unreachable");
    for line in [
        "user list:",
        "group list:",
        "uplink flush: usb",
        "uplink list:",
    ] {
        ask(&mut facts, &gateway, line);
    }
    add_status(&mut facts, &gateway);
    ask(&mut facts, &gateway, "verify: --uplink usb");
    ask(&mut facts, &gateway, "uplink resend: usb --missing");
    facts
}
