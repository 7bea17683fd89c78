//! The routes of an HTTP listener, and the fields of history and last values.

use test_support::gateway::Setup;
use test_support::history::Asker;
use test_support::mqtt::{Hello, Packet};

use super::Facts;
use super::answers::{add_json, ask};

const LISTENER: &str = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n";

/// Requests with every parameter. Each has the name of its JSON answer, if it has one.
const REQUESTS: [(&str, Option<&str>); 13] = [
    ("/publish/plant/oven?temp=20.5", None),
    ("/retained/plant/state", None),
    ("/history/plant/%23", Some("/history")),
    ("/history/plant/%23?since=1h&until=4102444800000", None),
    ("/history/plant/%23?field=temp", Some("/history?field")),
    (
        "/history/plant/%23?field=temp&every=5m",
        Some("/history?every"),
    ),
    ("/history/plant/%23?limit=1", Some("/history?limit")),
    (
        "/history/plant/%23?format=jsonl",
        Some("/history?format=jsonl"),
    ),
    ("/history/plant/%23?format=csv", None),
    ("/last/plant/%23", Some("/last")),
    ("/last/plant/%23?field=temp", Some("/last?field")),
    ("/last/plant/%23?limit=1", Some("/last?limit")),
    ("/last/plant/%23?format=csv", None),
];

pub fn observe() -> Facts {
    let mut facts = Facts::new();
    let listeners = format!("{LISTENER}{LISTENER}http = true");
    let gateway = Setup::fresh().listeners(&listeners).start();
    let rights = "--publish # --subscribe # --subscribe $history/# --subscribe $last/#";
    let password = gateway.add_user("app", rights);
    let mut device = gateway.connect(&Hello::v5("device").login("app", &password));
    device.retain_acked("plant/state", b"on");
    device.publish_acked("plant/kiln", br#"{"temp":71.3}"#);

    let app = Asker::new(gateway.listener("http", 0), "app", &password);
    for (target, name) in REQUESTS {
        let response = app.send(&format!("GET {target}"), "Connection: close\r\n");
        let head = response.head.to_lowercase();
        let kind = head
            .lines()
            .find_map(|it| it.strip_prefix("content-type: "));
        let kind = kind.unwrap_or("without a body");
        facts.insert(format!("route GET {target}: {} {kind}", response.status));
        let names = head.lines().filter_map(|it| Some(it.split_once(':')?.0));
        for own in names.filter(|it| it.starts_with("edge-")) {
            facts.insert(format!("route GET {target}: header {own}"));
        }
        if let Some(name) = name {
            add_json(&mut facts, name, response.body.as_bytes());
        } else if target.ends_with("csv") {
            let columns = response.body.lines().next().unwrap().split(',');
            for (place, column) in (1..).zip(columns) {
                facts.insert(format!("route GET {target}: column {place} is {column}"));
            }
        }
    }
    ask(&mut facts, &gateway, "last: plant/#");

    for filter in ["$history/1h/plant/kiln", "$last/plant/kiln"] {
        device.subscribe(&[(filter, 0)]);
        let Packet::Publish { properties, .. } = device.wait(Packet::is_publish) else {
            unreachable!();
        };
        for (name, _) in properties.user {
            facts.insert(format!("route SUBSCRIBE {filter}: user property {name}"));
        }
    }
    facts
}
