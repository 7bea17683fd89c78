//! A withheld copy stays withheld when its record leaves the log.

use std::path::Path;
use std::sync::mpsc;

use test_support::http_server::{Response, serve};
use test_support::scratch;

use super::*;

/// Stores a reading, a copy of it under another key, and one in another topic.
fn write_reading_and_copies(gateway: &Gateway) {
    publisher(gateway.mqtt()).publish_acked("hall/celsius", b"21");
    let mut kafka = gateway.kafka();
    kafka.create("fahrenheit", 1, &[("edge.forward", "true")]);
    for (topic, key) in [("mqtt", "hall/fahrenheit"), ("fahrenheit", "hall/celsius")] {
        let mut output = record("70.7");
        output.timestamp_ms += 1;
        output.key = Some(key.into());
        for (key, value) in [("mqtt.topic", "hall/celsius"), ("mqtt.client_id", "probe")] {
            let (key, value) = (key.into(), Some(value.into()));
            output.headers.push(Header { key, value });
        }
        let output = batch_of(Compression::None, &[output]);
        kafka.produce(topic, &output).unwrap();
    }
}

fn both_topics(gateway: &Gateway, export: &str) -> String {
    String::from_iter(["mqtt", "fahrenheit"].map(|it| gateway.command(&format!("{export} {it}"))))
}

fn import(text: &str, folder: &Path, flags: &str) -> Gateway {
    let file = folder.join("messages");
    std::fs::write(&file, text).unwrap();
    let gateway = Gateway::fresh();
    gateway.command(&format!("import messages {}{flags}", file.display()));
    gateway
}

#[test]
fn an_import_makes_no_reading_of_a_withheld_copy() {
    let (folder, archive) = (scratch(), scratch());
    let uplink = format!("[[uplink]]\nname = 'usb'\nfolder = {:?}\n", archive.path());
    let gateway = Setup::fresh().config(&uplink).start();
    let file = folder.path().join("edge-broker.toml");
    std::fs::write(&file, &uplink).unwrap();
    let config = format!("--config {}", file.display());
    gateway.command(&format!("uplink init usb {config}"));
    write_reading_and_copies(&gateway);
    gateway.command("uplink flush usb");
    for (export, flags) in [
        ("export", ""),
        ("export --format csv", " --publish"),
        ("export --format flat", ""),
        (&*format!("export --archive usb {config}"), ""),
    ] {
        let other = import(&both_topics(&gateway, export), folder.path(), flags);
        let last = other.command("last hall/#");
        assert!(
            last.contains("hall/celsius 21") && !last.contains("celsius 70.7"),
            "{export}: {last}"
        );
        assert_eq!(other.values("fahrenheit"), ["70.7"]);
        let again = both_topics(&other, "export");
        assert_eq!(again.matches("edge-withheld").count(), 2, "{again}");
    }
}

#[test]
fn central_withholds_what_the_forwarding_gateway_has_withheld() {
    for source_headers in [false, true] {
        let central = Gateway::fresh();
        let mut live = Subscriber::new(central.mqtt(), &["hall/#"]);
        let forward = format!(
            "[central]\nbootstrap = ['{}']\ntopic = 'north.{{topic}}'\n\
             source_headers = {source_headers}\n",
            central.kafka_address()
        );
        let north = Setup::fresh().config(&forward).start();
        write_reading_and_copies(&north);
        north.command("uplink flush central");
        north.command("verify");
        north.command("uplink resend central --since 1h");
        assert_eq!(central.values("north.fahrenheit"), ["70.7"; 2]);
        publisher(central.mqtt()).publish_acked("hall/end", b"1");
        let reading = "hall/celsius 21";
        assert_eq!(live.take(3), [reading, reading, "hall/end 1"]);
    }
}

#[test]
fn a_resend_by_http_gives_a_copy_under_another_key_no_mqtt_topic() {
    let (sender, bodies) = mpsc::channel();
    let address = serve(move |request| {
        sender.send(request.text()).unwrap();
        Response::of(200)
    });
    let uplink = format!("[[uplink]]\nname = 'web'\nhttp = 'http://{address}/in'\n");
    let gateway = Setup::fresh().config(&uplink).start();
    write_reading_and_copies(&gateway);
    for command in ["uplink flush web", "uplink resend web --since 1h"] {
        gateway.command(command);
        let sent = String::from_iter(bodies.try_iter());
        assert_eq!(sent.matches(r#""mqtt_topic":null"#).count(), 1, "{sent}");
        assert_eq!(sent.matches("edge-withheld").count(), 2, "{sent}");
    }
}
