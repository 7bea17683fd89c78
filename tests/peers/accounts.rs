//! A Mosquitto with users and rights, and a gateway with its imported configuration: their clients
//! have to notice no difference.

use std::net::SocketAddr;
use std::time::Duration;

use test_support::gateway::{Setup, import_mosquitto};
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::{Client, Hello, Packet};
use test_support::{proved, scratch, tools};

const ACCESS: &str = "\
topic read public/#

user watcher
topic readwrite #

user anna
topic readwrite house/#
topic deny house/secret/#
topic read #

user bert
topic write in
topic house/+/lamp

pattern readwrite dev/%u/#
pattern read all/%c
pattern write state
";

const TOPICS: [&str; 13] = [
    "public/a",
    "public",
    "house/hall/lamp",
    "house/secret",
    "house/secret/x",
    "in",
    "dev/anna/x",
    "dev/bert",
    "dev/x",
    "all/c-anna",
    "all/c-bert",
    "state",
    "x",
];

fn password(user: &str) -> String {
    format!("secret of {user}")
}

/// The topics that came until a ping was answered.
fn received(client: &mut Client) -> Vec<String> {
    assert!(client.is_alive());
    let publish = |packet: &Packet| matches!(packet, Packet::Publish { .. });
    let mut topics = Vec::new();
    while let Ok(packet) = client.try_wait(Duration::from_millis(200), publish) {
        if let Packet::Publish { topic, .. } = packet {
            topics.push(topic);
        }
    }
    topics
}

#[test]
fn clients_of_a_mosquitto_notice_nothing_when_a_gateway_takes_its_place() {
    let dir = scratch();
    let passwd = dir.path().join("passwd");
    std::fs::write(&passwd, "").unwrap();
    let passwd = passwd.to_str().unwrap();
    let users = ["watcher", "anna", "bert", "carl"];
    for (user, hash) in users
        .into_iter()
        .zip(["sha512", "sha512-pbkdf2"].into_iter().cycle())
    {
        let args = ["-H", hash, "-b", passwd, user, &password(user)];
        tools::output_of("mosquitto_passwd", &args);
    }
    std::fs::write(dir.path().join("acl"), ACCESS).unwrap();
    let mosquitto = Mosquitto::start(dir.path(), "allow_anonymous true\n");

    let imported = import_mosquitto(&mosquitto.config);
    let gateway = Setup::on(&dir.path().join("data"))
        .config(&imported)
        .start();

    let (there, here) = (grants(mosquitto.address), grants(gateway.mqtt()));
    for (there, here) in there.iter().zip(&here) {
        assert_eq!(here, there);
        assert!(!there.written.is_empty() && there.written.len() < TOPICS.len());
    }
    proved!("an imported configuration grants 4 clients and 13 topics what Mosquitto grants");
}

/// The topics that a client wrote to, and that it got messages of.
#[derive(Debug, PartialEq, Eq)]
struct Granted {
    user: Option<&'static str>,
    written: Vec<String>,
    read: Vec<String>,
}

fn grants(address: SocketAddr) -> Vec<Granted> {
    let mut watcher = login(address, Some("watcher"), "w");
    watcher.subscribe(&[("#", 0)]);
    let mut granted = Vec::new();
    for user in [Some("anna"), Some("bert"), Some("carl"), None] {
        let id = format!("c-{}", user.unwrap_or("nobody"));
        let mut client = login(address, user, &id);
        for topic in TOPICS {
            client.publish(topic, b"1", 0, false);
        }
        // One that is cut off for what it may not do would notice the move.
        assert!(client.is_alive(), "{user:?}");
        let written = received(&mut watcher);
        assert_eq!(client.subscribe(&[("#", 0)]), [0]);
        for topic in TOPICS {
            watcher.publish(topic, b"1", 0, false);
        }
        received(&mut watcher);
        let read = received(&mut client);
        granted.push(Granted {
            user,
            written,
            read,
        });
    }
    granted
}

fn login(address: SocketAddr, user: Option<&str>, id: &str) -> Client {
    let hello = Hello::v3(id);
    let hello = match user {
        Some(user) => hello.login(user, &password(user)),
        None => hello,
    };
    Client::connect(address, &hello)
}
