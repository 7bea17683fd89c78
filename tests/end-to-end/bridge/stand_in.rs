//! A stand-in for a hosted MQTT service, which keeps what it gets and notes each broken rule.
//!
//! It is written against the standard and not with the gateway's codec. It routes nothing, keeps
//! no session, and sends a retained message only for its exact topic.
//! A broken rule ends the connection, and fails the test that waits.

use std::collections::{BTreeMap, VecDeque};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use test_support::mqtt::{Packet, decode, frame, publish, split_frame, with_length};
use test_support::process::TIMEOUT;
use test_support::wait_until;

/// The rules of a service.
#[derive(Clone)]
pub struct Service {
    /// The protocol levels that it speaks. It refuses others as the standard says.
    pub levels: &'static [u8],
    pub accepts_login: fn(&Login) -> bool,
    pub keep_alive_s: RangeInclusive<u16>,
    pub accepts_topic: fn(&str) -> bool,
    pub accepts_filter: fn(&str) -> bool,
    pub filters_per_packet_max: usize,
    pub has_wills: bool,
    pub has_retain: bool,
    /// The Maximum Packet Size in its CONNACK.
    pub packet_bytes_max: u32,
    pub payload_bytes_max: usize,
    /// With a limit, PUBACKs wait until the client pauses, so that a larger window shows.
    pub in_flight_max: Option<u16>,
    pub messages_per_s_max: f64,
    pub bytes_per_s_max: f64,
    /// Given the count of messages so far and a packet id, says whether that message gets lost.
    /// Later ones are acknowledged, and the connection ends when the client sends no more.
    pub loses: fn(usize, u16) -> bool,
    /// Decides about a message, given whether it has the retain flag.
    pub judges: fn(&Record, bool) -> Verdict,
    pub subscriptions_max: usize,
    pub has_shared: bool,
    /// It refuses a second client id.
    pub has_one_session: bool,
    /// The Session Expiry Interval in its CONNACK.
    pub session_expiry_s: Option<u32>,
}

/// The fate of a message that breaks no rule.
pub enum Verdict {
    Take,
    /// A PUBACK with this reason code.
    Refuse(u8),
    Close,
}

/// A service with no limits.
pub const LENIENT: Service = Service {
    levels: &[4, 5],
    accepts_login: |_| true,
    keep_alive_s: 0..=u16::MAX,
    accepts_topic: |_| true,
    accepts_filter: |_| true,
    filters_per_packet_max: usize::MAX,
    has_wills: true,
    has_retain: true,
    packet_bytes_max: 1 << 27,
    payload_bytes_max: usize::MAX,
    in_flight_max: None,
    messages_per_s_max: f64::INFINITY,
    bytes_per_s_max: f64::INFINITY,
    loses: |_, _| false,
    judges: |_, _| Verdict::Take,
    subscriptions_max: usize::MAX,
    has_shared: true,
    has_one_session: false,
    session_expiry_s: None,
};

/// The contents of a CONNECT, and of the handshake before it.
#[derive(Clone, Debug, Default)]
pub struct Login {
    pub level: u8,
    pub client_id: String,
    pub user: Option<String>,
    pub password: Option<String>,
    pub will_topic: Option<String>,
    pub keep_alive_s: u16,
    pub server_name: Option<String>,
    pub alpn: Option<Vec<u8>>,
    pub has_certificate: bool,
}

/// Everything that has happened.
#[derive(Default)]
pub struct Record {
    pub logins: Vec<Login>,
    /// The topics and payloads that it has accepted.
    pub messages: Vec<(String, Vec<u8>)>,
    /// When it took each of those, and whether that had the retain flag.
    pub taken: Vec<(Instant, bool)>,
    /// When it refused a message, or closed the connection for one.
    pub refusals: Vec<Instant>,
    pub retained: BTreeMap<String, Vec<u8>>,
    pub filters: Vec<String>,
    pub most_in_flight: usize,
    pub losses: usize,
    /// The PUBACKs for its own messages.
    pub acks: usize,
    pub broken_rules: Vec<String>,
    outbox: VecDeque<(String, Vec<u8>)>,
}

impl Record {
    /// The payloads of the messages whose topic ends like this.
    pub fn payloads(&self, end: &str) -> Vec<String> {
        let messages = self.messages.iter().filter(|it| it.0.ends_with(end));
        let payloads = messages.map(|(_, payload)| String::from_utf8_lossy(payload));
        payloads.map(String::from).collect()
    }
}

/// A running stand-in; it ends with the process.
pub struct StandIn {
    pub address: SocketAddr,
    record: Arc<Mutex<Record>>,
}

impl StandIn {
    /// Listens on loopback. With `tls`, it has the certificates of that folder.
    pub fn start(service: Service, tls: Option<&Path>) -> StandIn {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stand_in = StandIn {
            address: listener.local_addr().unwrap(),
            record: Arc::default(),
        };
        let (record, tls) = (stand_in.record.clone(), tls.map(server_config));
        std::thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                let (connection, tls) = (Connection::new(&service, &record), tls.clone());
                std::thread::spawn(move || connection.accept(socket, tls));
            }
        });
        stand_in
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }

    /// Waits for a condition, and fails as soon as a rule is broken.
    pub fn wait_for(&self, what: &str, is_done: impl Fn(&Record) -> bool) {
        wait_until(what, TIMEOUT, || {
            let broken = self.record().broken_rules.clone();
            assert_eq!(broken, [""; 0]);
            is_done(&self.record())
        });
    }

    /// Sends a message at QoS 1 to the client.
    pub fn send(&self, topic: &str, payload: &[u8]) {
        let message = (topic.to_owned(), payload.to_vec());
        self.record().outbox.push_back(message);
    }
}

fn server_config(folder: &Path) -> Arc<ServerConfig> {
    let certificate = |name: &str| CertificateDer::from_pem_file(folder.join(name)).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca.crt")).unwrap();
    let provider = base::ciphers::provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let verifier = verifier.allow_unauthenticated().build().unwrap();
    let key = PrivateKeyDer::from_pem_file(folder.join("server.key")).unwrap();
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_client_cert_verifier(verifier);
    let mut config = (config.with_single_cert(vec![certificate("server.crt")], key)).unwrap();
    config.alpn_protocols = vec![b"x-amzn-mqtt-ca".to_vec()];
    Arc::new(config)
}

struct Connection {
    service: Service,
    record: Arc<Mutex<Record>>,
    login: Login,
    since: Instant,
    /// The messages of this connection, and the bytes of their payloads.
    counts: (usize, usize),
    in_flight: Vec<u16>,
    /// The packet ids of lost messages, which stay in use.
    lost: Vec<u16>,
    output: Vec<u8>,
    is_ending: bool,
    is_closed: bool,
    subscriptions: usize,
}

/// The error is the rule that was broken.
type Outcome = Result<(), String>;

fn require(holds: bool, rule: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(rule()) }
}

impl Connection {
    fn new(service: &Service, record: &Arc<Mutex<Record>>) -> Connection {
        Connection {
            service: service.clone(),
            record: record.clone(),
            login: Login::default(),
            since: Instant::now(),
            counts: (0, 0),
            in_flight: Vec::new(),
            lost: Vec::new(),
            output: Vec::new(),
            is_ending: false,
            is_closed: false,
            subscriptions: 0,
        }
    }

    fn accept(mut self, mut socket: TcpStream, tls: Option<Arc<ServerConfig>>) {
        socket.set_nodelay(true).unwrap();
        let mut tls = tls.map(|config| ServerConnection::new(config).unwrap());
        if let Some(tls) = &mut tls {
            while tls.is_handshaking() {
                let Ok(_) = tls.complete_io(&mut socket) else {
                    return;
                };
            }
            self.login.server_name = tls.server_name().map(str::to_owned);
            self.login.alpn = tls.alpn_protocol().map(<[u8]>::to_vec);
            self.login.has_certificate = tls.peer_certificates().is_some();
        }
        let pause = Some(Duration::from_millis(10));
        socket.set_read_timeout(pause).unwrap();
        let outcome = match tls {
            Some(tls) => self.serve(StreamOwned::new(tls, socket)),
            None => self.serve(socket),
        };
        let mut record = self.record.lock().unwrap();
        record.broken_rules.extend(outcome.err());
    }

    fn serve(&mut self, mut stream: impl Read + Write) -> Outcome {
        let (mut input, mut buffer) = (Vec::new(), vec![0; 64 << 10]);
        let mut pauses = 0;
        loop {
            let is_idle = match stream.read(&mut buffer) {
                Ok(count @ 1..) => {
                    input.extend_from_slice(&buffer[..count]);
                    false
                }
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    true
                }
                _ => return Ok(()),
            };
            pauses = if is_idle { pauses + 1 } else { 0 };
            let mut rest = &input[..];
            while let Some((first, body, after)) = split_frame(rest).filter(|_| !self.is_closed) {
                self.handle(first, body)?;
                rest = after;
            }
            input.drain(..input.len() - rest.len());
            if is_idle || self.service.in_flight_max.is_none() {
                self.answer();
            }
            let is_sent = stream.write_all(&std::mem::take(&mut self.output)).is_ok();
            if !is_sent
                || self.is_closed
                || stream.flush().is_err()
                || self.is_ending && pauses > 30
            {
                return Ok(());
            }
        }
    }

    fn answer(&mut self) {
        for id in self.in_flight.drain(..) {
            self.output.extend(frame(0x40, &id.to_be_bytes()));
        }
        let mut record = self.record.lock().unwrap();
        for (id, (topic, payload)) in (1..).zip(record.outbox.drain(..)) {
            let level = self.login.level;
            (self.output).extend(publish(level, &topic, &payload, 1, false, id));
        }
    }

    fn handle(&mut self, first: u8, body: &[u8]) -> Outcome {
        match first >> 4 {
            1 => return self.handle_connect(Fields(body)),
            3 => return self.handle_publish(first, body),
            8 => return self.handle_subscribe(Fields(body)),
            10 => self.handle_unsubscribe(Fields(body)),
            4 if body.get(2).is_none_or(|reason| *reason < 0x80) => {
                self.record.lock().unwrap().acks += 1;
            }
            12 => self.output.extend([0xd0, 0]),
            14 => self.is_ending = true,
            _ => return Err(format!("a packet {first:#x}: {body:?}")),
        }
        Ok(())
    }

    fn handle_connect(&mut self, fields: Fields) -> Outcome {
        self.login.read(fields);
        let (login, service) = (&self.login, &self.service);
        if !service.levels.contains(&login.level) {
            self.is_ending = true;
            self.output.extend(frame(0x20, &[0, 1]));
            return Ok(());
        }
        let is_will_allowed = |topic: &String| service.has_wills && (service.accepts_topic)(topic);
        let is_valid = (service.accepts_login)(login)
            && service.keep_alive_s.contains(&login.keep_alive_s)
            && login.will_topic.as_ref().is_none_or(is_will_allowed);
        require(is_valid, || format!("{login:?}"))?;
        let first = self.record.lock().unwrap().logins.first().cloned();
        if service.has_one_session && first.is_some_and(|it| it.client_id != login.client_id) {
            self.is_ending = true;
            self.output.extend(frame(0x20, &[0, 0x97, 0]));
            return Ok(());
        }
        let mut body = vec![0, 0];
        if login.level == 5 {
            let mut properties = vec![0x24, 1, 0x25, u8::from(service.has_retain), 0x27];
            properties.extend(service.packet_bytes_max.to_be_bytes());
            properties.push(0x21);
            properties.extend(service.in_flight_max.unwrap_or(u16::MAX).to_be_bytes());
            // It has no subscription identifiers.
            properties.extend([0x29, 0]);
            properties.extend([0x2a, u8::from(service.has_shared)]);
            if let Some(seconds) = service.session_expiry_s {
                properties.push(0x11);
                properties.extend(seconds.to_be_bytes());
            }
            body.extend(with_length(&properties));
        }
        self.output.extend(frame(0x20, &body));
        self.record.lock().unwrap().logins.push(login.clone());
        Ok(())
    }

    fn handle_subscribe(&mut self, mut fields: Fields) -> Outcome {
        let mut body = fields.take(2).to_vec();
        if self.login.level == 5 {
            fields.skip_properties();
            body.push(0);
        }
        let mut filters = Vec::new();
        while !fields.0.is_empty() {
            filters.push(fields.string());
            body.push(fields.take(1)[0] & 1);
        }
        self.subscriptions += filters.len();
        let is_valid = filters.len() <= self.service.filters_per_packet_max
            && self.subscriptions <= self.service.subscriptions_max
            && (self.service.has_shared || !filters.iter().any(|it| it.starts_with("$share/")))
            && filters.iter().all(|it| (self.service.accepts_filter)(it));
        require(is_valid, || format!("a SUBSCRIBE with {filters:?}"))?;
        self.output.extend(frame(0x90, &body));
        let mut record = self.record.lock().unwrap();
        for (topic, payload) in record.retained.iter().filter(|it| filters.contains(it.0)) {
            self.output
                .extend(publish(self.login.level, topic, payload, 0, true, 0));
        }
        record.filters.extend(filters);
        Ok(())
    }

    fn handle_unsubscribe(&mut self, mut fields: Fields) {
        let mut body = fields.take(2).to_vec();
        let is_v5 = self.login.level == 5;
        is_v5.then(|| fields.skip_properties());
        body.extend(is_v5.then_some(0));
        while !fields.0.is_empty() {
            fields.string();
            self.subscriptions -= 1;
            body.extend(is_v5.then_some(0));
        }
        self.output.extend(frame(0xb0, &body));
    }

    fn handle_publish(&mut self, first: u8, body: &[u8]) -> Outcome {
        let Packet::Publish {
            topic,
            payload,
            qos,
            retain,
            id,
            ..
        } = decode(self.login.level, first, body)
        else {
            unreachable!("its first byte says so");
        };
        let (service, bytes) = (&self.service, payload.len());
        let is_valid = qos == 1
            && (service.has_retain || !retain)
            && (service.accepts_topic)(&topic)
            && bytes <= service.payload_bytes_max
            && frame(first, body).len() <= service.packet_bytes_max as usize;
        require(is_valid, || format!("{first:#x}, {bytes} bytes to {topic}"))?;
        self.check_flow(id, bytes)?;
        if self.refuses(id, retain) {
            return Ok(());
        }
        let mut record = self.record.lock().unwrap();
        if (self.service.loses)(record.messages.len() + record.losses, id) {
            record.losses += 1;
            self.lost.push(id);
            self.is_ending = true;
        } else {
            self.in_flight.push(id);
            record.most_in_flight = record.most_in_flight.max(self.in_flight.len());
            record.taken.push((Instant::now(), retain));
            if retain {
                record.retained.insert(topic.clone(), payload.clone());
            }
            record.messages.push((topic, payload));
        }
        Ok(())
    }

    fn refuses(&mut self, id: u16, retain: bool) -> bool {
        let verdict = (self.service.judges)(&self.record.lock().unwrap(), retain);
        match verdict {
            Verdict::Take => return false,
            Verdict::Close => self.is_closed = true,
            Verdict::Refuse(code) => {
                // PUBACKs keep the order of their messages.
                self.answer();
                let [high, low] = id.to_be_bytes();
                self.output.extend(frame(0x40, &[high, low, code]));
            }
        }
        self.record.lock().unwrap().refusals.push(Instant::now());
        true
    }

    /// Rates are taken over the whole connection, with a second to spare: a slow machine that
    /// reads late cannot make them look higher.
    fn check_flow(&mut self, id: u16, bytes: usize) -> Outcome {
        self.counts = (self.counts.0 + 1, self.counts.1 + bytes);
        let (service, counts) = (&self.service, self.counts);
        let seconds = self.since.elapsed().as_secs_f64() + 1.0;
        let is_slow_enough = counts.0 as f64 <= service.messages_per_s_max * seconds
            && counts.1 as f64 <= service.bytes_per_s_max * seconds;
        require(is_slow_enough, || format!("{counts:?} in {seconds} s"))?;
        let window = usize::from(service.in_flight_max.unwrap_or(u16::MAX));
        let is_free = id != 0 && !self.in_flight.contains(&id) && !self.lost.contains(&id);
        let has_room = is_free && self.in_flight.len() < window;
        require(has_room, || format!("{id} beside {:?}", self.in_flight))
    }
}

impl Login {
    fn read(&mut self, mut fields: Fields) {
        assert_eq!(fields.string(), "MQTT");
        let head = fields.take(4);
        let (is_v5, flags) = (head[0] == 5, head[1]);
        self.level = head[0];
        self.keep_alive_s = u16::from_be_bytes([head[2], head[3]]);
        is_v5.then(|| fields.skip_properties());
        self.client_id = fields.string();
        if flags & 0x04 != 0 {
            is_v5.then(|| fields.skip_properties());
            self.will_topic = Some(fields.string());
            fields.string();
        }
        self.user = (flags & 0x80 != 0).then(|| fields.string());
        self.password = (flags & 0x40 != 0).then(|| fields.string());
    }
}

/// The rest of a packet.
struct Fields<'p>(&'p [u8]);

impl<'p> Fields<'p> {
    fn take(&mut self, count: usize) -> &'p [u8] {
        self.0.split_off(..count).unwrap()
    }

    fn string(&mut self) -> String {
        let length = u16::from_be_bytes(self.take(2).try_into().unwrap());
        String::from_utf8(self.take(length.into()).to_vec()).unwrap()
    }

    fn skip_properties(&mut self) {
        let length = self.take(1)[0];
        assert!(length < 128, "more properties than a bridge needs");
        self.take(length.into());
    }
}
