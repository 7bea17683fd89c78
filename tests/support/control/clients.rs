//! The clients that get commands and report their state. None of them waits for an answer, so that
//! all can come to a gateway in the same moment. Each poll handles what has arrived.

use std::net::SocketAddr;
use std::time::Duration;

use super::judge::{Judge, Moment, Seen};
use crate::mqtt::{Client, End, Hello, Packet, subscribe};

/// The MQTT 5 property Session Expiry Interval, with the value for a session that never expires.
const NEVER_EXPIRES: [u8; 5] = [0x11, 0xff, 0xff, 0xff, 0xff];

/// The login of all clients, and the first levels of all their MQTT topics.
#[derive(Clone)]
pub struct Account {
    pub root: &'static str,
    pub login: Option<(String, String)>,
}

/// A client that subscribes at QoS 1, and acknowledges each message at once.
pub struct Subscriber {
    pub seen: Seen,
    /// The gateway that it connects to.
    pub address: SocketAddr,
    hello: Hello,
    commands: String,
    filter: String,
    /// Whether it subscribes although its session is present.
    always_subscribes: bool,
    has_suback: bool,
    client: Option<Client>,
}

/// A client with a retained will at QoS 1, which publishes a retained birth when it has connected.
pub struct Reporter {
    kind: Kind,
    account: Account,
    connections: usize,
    /// Whether the birth of this connection has been sent, and at QoS 1 also acknowledged.
    is_online: bool,
    client: Option<Client>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Like Node-RED, it has a new random id in each connection.
    Flows,
    /// The same, and its will differs in each connection, as one with a start time does.
    Program,
    /// Like Tasmota, it has a fixed id, and its birth has QoS 0.
    Plug,
}

/// Opens a connection, and sends its CONNECT.
fn dial(address: SocketAddr, hello: &Hello) -> Result<Client, String> {
    let client = Client::dial(address).map_err(|error| format!("{address}: {error}"))?;
    let mut client = client.speaking(hello.version);
    client.send(&hello.packet());
    Ok(client)
}

fn random_id(prefix: &str) -> String {
    format!("{prefix}-{:08x}", fastrand::u32(..))
}

impl Account {
    /// The MQTT topic of the commands. Each has its number as its payload, and none is retained.
    pub(super) fn commands(&self) -> String {
        format!("{}/valve", self.root)
    }

    /// Adds the login to a CONNECT, and takes its keep-alive away, because tests skip days.
    pub(super) fn sign(&self, hello: Hello) -> Hello {
        Hello {
            keep_alive_s: 0,
            login: self.login.clone(),
            ..hello
        }
    }
}

impl Subscriber {
    /// A persistent session that subscribes once, and only to the commands.
    pub fn valve(account: &Account, address: SocketAddr) -> Subscriber {
        Subscriber {
            seen: Seen::new("the valve".to_owned(), false),
            filter: account.commands(),
            always_subscribes: false,
            ..Subscriber::new("", account, Hello::v3("valve").persistent(), address)
        }
    }

    /// A persistent session that subscribes to everything in each connection.
    pub fn screen(account: &Account, address: SocketAddr) -> Subscriber {
        let mut hello = Hello::v5("screen").persistent();
        hello.properties = NEVER_EXPIRES.to_vec();
        Subscriber::new("the screen", account, hello, address)
    }

    /// Two clean sessions: one with an empty id, as `mosquitto_sub` has, and one with a random id.
    pub fn newcomers(account: &Account, gateway: &str, address: SocketAddr) -> [Subscriber; 2] {
        let hellos = [
            ("an empty", Hello::v3("")),
            ("a random", Hello::v5(&random_id("viewer"))),
        ];
        hellos.map(|(id, hello)| {
            let name = format!("a newcomer with {id} id at {gateway}");
            Subscriber::new(&name, account, hello, address)
        })
    }

    fn new(name: &str, account: &Account, hello: Hello, address: SocketAddr) -> Subscriber {
        Subscriber {
            seen: Seen::new(name.to_owned(), true),
            address,
            hello: account.sign(hello),
            commands: account.commands(),
            filter: format!("{}/#", account.root),
            always_subscribes: true,
            has_suback: false,
            client: None,
        }
    }

    /// Connects unless it is connected, and succeeds if it is subscribed.
    pub fn poll(&mut self, judge: &mut Judge, now: Moment) -> Result<(), String> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                self.has_suback = false;
                dial(self.address, &self.hello)?
            }
        };
        loop {
            match client.next(Duration::ZERO) {
                Ok(Packet::Connack {
                    code: 0,
                    session_present,
                    ..
                }) => self.accepted(&mut client, session_present, now),
                Ok(Packet::Suback { codes, .. }) if codes == [1] => {
                    self.has_suback = true;
                    judge.subscribed(&mut self.seen);
                }
                Ok(Packet::Publish {
                    topic,
                    payload,
                    qos,
                    id,
                    ..
                }) => {
                    let payload = String::from_utf8_lossy(&payload);
                    if topic == self.commands {
                        judge.got(&mut self.seen, payload.parse().expect("a number"), now);
                    } else {
                        self.seen.got_state(&topic, &payload);
                    }
                    if qos == 1 {
                        client.ack(0x40, id);
                    }
                }
                Err(End::Silent) => break,
                other => return Err(format!("{:?} got {other:?}", self.hello.id)),
            }
        }
        self.client = Some(client);
        let waits = || format!("{:?} is not subscribed at {}", self.hello.id, self.address);
        self.has_suback.then_some(()).ok_or_else(waits)
    }

    /// Disconnects. The next poll connects again.
    pub fn leave(&mut self) {
        self.client.take().into_iter().for_each(Client::leave);
    }

    fn accepted(&mut self, client: &mut Client, has_session: bool, now: Moment) {
        if self.hello.clean {
            self.seen.begin_anew();
        }
        if has_session && !self.always_subscribes {
            self.has_suback = true;
            return;
        }
        self.seen.subscribes(now);
        client.send(&subscribe(self.hello.version, 1, &[(&self.filter, 1)]));
    }
}

impl Reporter {
    pub fn new(kind: Kind, account: &Account) -> Reporter {
        Reporter {
            kind,
            account: account.clone(),
            connections: 0,
            is_online: false,
            client: None,
        }
    }

    /// Connects unless it is connected, and succeeds if it has reported that it is online.
    pub fn poll(
        &mut self,
        address: SocketAddr,
        keep_alive_s: u16,
        judge: &mut Judge,
    ) -> Result<(), String> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                (self.connections, self.is_online) = (self.connections + 1, false);
                dial(address, &self.hello(keep_alive_s))?
            }
        };
        loop {
            match client.next(Duration::ZERO) {
                Ok(Packet::Connack { code: 0, .. }) => {
                    let (topic, birth) = (self.topic(), format!("online {}", self.connections));
                    let qos = u8::from(self.kind != Kind::Plug);
                    client.publish(&topic, birth.as_bytes(), qos, true);
                    judge.state_is_set(&topic, &birth);
                    self.is_online = qos == 0;
                }
                Ok(packet) if packet.is_taken() => self.is_online = true,
                Err(End::Silent) => break,
                other => return Err(format!("{:?} got {other:?}", self.kind)),
            }
        }
        self.client = Some(client);
        let waits = || format!("{:?} is not online", self.kind);
        self.is_online.then_some(()).ok_or_else(waits)
    }

    /// Disconnects, so that its will is not sent. The next poll connects again.
    pub fn leave(&mut self) {
        self.client.take().into_iter().for_each(Client::leave);
    }

    /// Gives its connection up without a word. The gateway notices nothing while the result lives.
    pub fn fall_silent(&mut self) -> Option<Client> {
        self.client.take()
    }

    fn topic(&self) -> String {
        format!("{}/{:?}/status", self.account.root, self.kind)
    }

    fn hello(&self, keep_alive_s: u16) -> Hello {
        let (hello, will) = match self.kind {
            Kind::Flows => (Hello::v3(&random_id("flows")), "offline".to_owned()),
            Kind::Program => (
                Hello::v5(&random_id("program")),
                format!("offline {}", self.connections),
            ),
            Kind::Plug => (Hello::v3("plug"), "offline".to_owned()),
        };
        let mut hello = self.account.sign(hello);
        hello.keep_alive_s = keep_alive_s;
        hello.will(&self.topic(), &will, 1, true)
    }
}
