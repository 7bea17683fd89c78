//! The MQTT uplink over `ws://` and `wss://` to a real Mosquitto, also through a real proxy.

use std::net::SocketAddr;

use test_support::bridged::{IN, OUT, Subscriber, dead_letters, publish_numbers};
use test_support::gateway::{Gateway, Setup, make_certificates};
use test_support::mosquitto::Mosquitto;
use test_support::process::TIMEOUT;
use test_support::{proved, reserved_address, scratch};

use test_support::proxy::Proxy;

/// Starts a gateway of the site `north` with these keys in its uplink, and waits for that.
pub fn connected(url: &str, rest: &str) -> Gateway {
    let settings = format!(
        "[site]\nname = 'north'\n[[uplink]]\nname = 'up'\nmqtt = '{url}'\n\
         retry_ms_max = 1000\n{rest}"
    );
    let gateway = Setup::fresh().config(&settings).start();
    gateway.wait_for_line("uplink up: connected", TIMEOUT);
    gateway
}

/// Sends messages out and in, in sizes that need each form of a frame's length, and several frames.
pub fn exchange(gateway: &Gateway, broker: SocketAddr) {
    let mut there = Subscriber::new(broker, &["north/plant/out"]);
    let mut here = Subscriber::new(gateway.mqtt(), &["plant/in"]);
    for (numbers, bytes) in [(0..100, 0), (100..110, 1000), (110..113, 300_000)] {
        publish_numbers(gateway.mqtt(), "plant/out", numbers.clone(), bytes);
        publish_numbers(broker, "north/plant/in", numbers.clone(), bytes);
        assert_eq!(there.expect_numbers("north/plant/out", numbers.clone()), 0);
        assert_eq!(here.expect_numbers("plant/in", numbers), 0);
    }
    gateway.command("central check");
}

/// mongoose#2494: Mosquitto ignores a client that does not name the subprotocol.
#[test]
fn the_uplink_reaches_mosquitto_over_websockets_and_through_a_proxy() {
    let scratch = scratch();
    let dir = scratch.path();
    make_certificates(dir, &[]);
    let [plain, secure] = [(); 2].map(|()| reserved_address().port());
    let tls = format!("{}/tls", dir.display());
    let listener =
        |port| format!("listener {port} 127.0.0.1\nprotocol websockets\nsocket_domain ipv4\n");
    let lines = format!(
        "allow_anonymous true\n{}{}certfile {tls}/server.crt\nkeyfile {tls}/server.key\n",
        listener(plain),
        listener(secure)
    );
    let mosquitto = Mosquitto::without_accounts(dir, &lines);
    let keys = format!("version = '3.1.1'\nclient_id = 'plain'\n{OUT}{IN}");
    exchange(
        &connected(&format!("ws://127.0.0.1:{plain}"), &keys),
        mosquitto.address,
    );

    let mut proxy = Proxy::http(dir);
    let keys = format!("{}tls.ca_file = '{tls}/ca.crt'\n{OUT}{IN}", proxy.keys());
    let gateway = connected(&format!("wss://localhost:{secure}/mqtt"), &keys);
    exchange(&gateway, mosquitto.address);
    let mut there = Subscriber::new(mosquitto.address, &["north/plant/count"]);
    for round in 0..3 {
        publish_numbers(
            gateway.mqtt(),
            "plant/count",
            round * 50..round * 50 + 50,
            20_000,
        );
        proxy.restart();
    }
    there.expect_numbers("north/plant/count", 0..150);
    assert_eq!(dead_letters(&gateway, 0), []);
    proved!("the bridge to Mosquitto over ws://, and over wss:// through a proxy that is killed");
}
