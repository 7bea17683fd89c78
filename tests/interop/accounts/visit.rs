//! Clients that log in, subscribe, publish and die at a broker, and all that they see of it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use fastrand::Rng;
use test_support::mqtt::{Client, Hello, Packet, SOON};

use super::files::{PASSWORDS, USERS, pick};

const TOPICS: &str = "\
a/b a/x/c b/b anna dev/anna dev/anna/x dev/anna/tv/x dev/bert/c2 dev/c1 dev/hall/c3 dev/%c $app/c1";

/// The id of each client. The first ones leave without a word, so that their wills are due.
const IDS: [&str; 10] = [
    "c0", "anna", "c1", "c2", "hall/c3", "c4+", "bert", "c5", "c6", "c7",
];
const DYING: usize = 2;

/// A client and the listener that it comes to.
pub struct Visitor {
    listener: usize,
    hello: Hello,
}

/// Something that a broker granted. Each has the id of its client first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grant {
    Login(String),
    Subscription(String, &'static str),
    /// A PUBACK without an error, for this topic.
    Ack(String, &'static str),
    /// A message with its topic, and the id of its sender.
    Message(String, String, String),
}

pub type Grants = BTreeSet<Grant>;

pub fn visitors(random: &mut Rng, listeners: usize) -> Vec<Visitor> {
    let visitor = |id: &str| {
        let hello = Hello::in_version(random.u8(4..=5), id);
        let hello = hello.will(pick(random, TOPICS), &format!("will of {id}"), 0, false);
        let password = random.choice(PASSWORDS).unwrap();
        let hello = match USERS.get(random.usize(..USERS.len() + 2)) {
            Some(user) => hello.login(user, password),
            None if random.u8(..4) == 0 => hello.login("stranger", password),
            None => hello,
        };
        let listener = random.usize(..listeners);
        Visitor { listener, hello }
    };
    IDS.map(visitor).into()
}

/// The clients and their listeners, for the message of a test that fails.
pub fn describe(visitors: &[Visitor]) -> String {
    let line = |Visitor { listener, hello }: &Visitor| {
        let (id, version, login) = (&hello.id, hello.version, &hello.login);
        format!("{id} at listener {listener} in version {version} as {login:?}\n")
    };
    visitors.iter().map(line).collect()
}

/// Lets all come. It waits for as many messages as `expected` has, if there is that.
pub fn visit(addresses: &[SocketAddr], visitors: &[Visitor], expected: Option<&Grants>) -> Grants {
    let mut grants = Grants::new();
    let mut clients = Vec::new();
    for (host, Visitor { listener, hello }) in (1..).zip(visitors) {
        let mut client = Client::raw_from(host, addresses[*listener]);
        if let Ok(Packet::Connack { code: 0, .. }) = client.greet(hello) {
            grants.insert(Grant::Login(hello.id.clone()));
            subscribe(&hello.id, &mut client, &mut grants);
            clients.push((hello.id.as_str(), client));
        }
    }
    clients.retain_mut(|(id, client)| publish(id, client, &mut grants));
    clients.retain(|(id, _)| !IDS[..DYING].contains(id));
    for (id, client) in &mut clients {
        let is_for_it = |grant: &&Grant| matches!(grant, Grant::Message(to, ..) if to == id);
        let count = expected.into_iter().flatten().filter(is_for_it).count();
        receive(id, client, count, &mut grants);
    }
    grants
}

fn subscribe(id: &str, client: &mut Client, grants: &mut Grants) {
    for filter in ["#", "$app/#"] {
        if client.subscribe(&[(filter, 0)]) == [0] {
            grants.insert(Grant::Subscription(id.to_owned(), filter));
        }
    }
}

/// False if the connection was closed.
fn publish(id: &str, client: &mut Client, grants: &mut Grants) -> bool {
    let send = |topic| (topic, client.publish(topic, id.as_bytes(), 1, false));
    let sent: Vec<_> = TOPICS.split(' ').map(send).collect();
    for (topic, packet_id) in sent {
        match client.reason_of(packet_id, SOON) {
            Ok(0 | 0x10) => drop(grants.insert(Grant::Ack(id.to_owned(), topic))),
            Ok(_) => {}
            Err(_) => return false,
        }
    }
    true
}

/// Takes so many messages, and then those that come before three pings are answered. Mosquitto has
/// one thread, and has sent everything by then.
fn receive(id: &str, client: &mut Client, count: usize, grants: &mut Grants) {
    let mut take = |client: &mut Client, time| {
        let Ok(Packet::Publish { topic, payload, .. }) = client.try_wait(time, Packet::is_publish)
        else {
            return false;
        };
        let sender = String::from_utf8(payload).unwrap();
        let message = Grant::Message(id.to_owned(), topic, sender);
        assert!(grants.insert(message.clone()), "twice: {message:?}");
        true
    };
    let _ = (0..count).all(|_| take(client, SOON));
    assert!((0..3).all(|_| client.is_alive()), "{id} was sent away");
    while take(client, Duration::from_millis(1)) {}
}
