//! Settings of the Kafka door: `[kafka]` and `[[kafka.listener]]`.

use base::parse_address;
use base::pki::TlsVersion;
use door::{Anonymous, ClientCertificate, ClientIdentity};

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;

settings::settings! {
    /// `[kafka]`
    pub struct KafkaSettings {
        connections_max: usize = 4000, Int(1, 100_000),
            "The number of connections that may be open at the same time. A Kafka client usually \
             has two or three.";
        login_timeout_s: u64 = 10, Int(1, 300),
            "A connection that has to log in must finish TLS and SASL within this time.";
        idle_s_max: u64 = 600, Int(1, 86_400),
            "A connection is closed when it has sent no request for this long.";
        member_timeout_s: u32 = 45, Int(6, 1800),
            "A consumer with group.protocol=consumer loses its partitions when it has sent no \
             heartbeat for this long. Consumers with the classic protocol set their own \
             session.timeout.ms instead.";
        #[serde(with = "settings::size")]
        request_bytes_max: usize = 100 << 20, Bytes(64 * KIB, 100 * MIB),
            "The largest request that a client may send. Each batch in it must also fit the \
             max.message.bytes of its topic.";
        #[serde(with = "settings::size")]
        in_flight_bytes_max: usize = 24 << 20, Bytes(8 * MIB, 1024 * MIB),
            "The memory for the requests and responses of all Kafka clients, in addition to \
             memory.bytes_max. When it is full, clients have to wait, and stalled connections are \
             closed.";
        ..
        /// The `[[kafka.listener]]` sections.
        listener: Vec<KafkaListener> = vec![KafkaListener::default()];
    }
}

settings::listener! {
    /// One `[[kafka.listener]]` section.
    pub struct KafkaListener {
        address: String = "localhost:9092".into(), AddressOrOff,
            "The address to listen on. \"localhost:9092\" accepts only clients on this machine, \
             and \":9092\" listens on all of its addresses. If it is empty, the listener is off.";
        advertised: String = String::new(), AddressOrOff,
            "The host:port that clients are told to connect to. Set it if the gateway is behind a \
             router or in a container. If it is empty, each client is told the address that it \
             connected to, or the host name that it used if the certificate covers only that name.";
        cert_file: String = String::new(), Text,
            "The PEM file with this gateway's certificate, which edge-broker certificate can make. \
             If it is empty, the listener does not use TLS.";
    } with TLS of "kafka.listener" {
        #[serde(with = "settings::text")]
        allow_anonymous: Anonymous = Anonymous::Auto, Choice(Anonymous::NAMES),
            "From where clients may connect without SASL or a certificate. \"loopback\" means only \
             from this machine, \"yes\" from anywhere, and \"no\" from nowhere. \"auto\" is \
             \"loopback\" until a user or a password file exists, and then \"no\", unless the \
             group anonymous has been given rights.";
        #[serde(with = "settings::text")]
        list_gateways: ListGateways = ListGateways::Auto, Choice(ListGateways::NAMES),
            "Whether the site's other gateways are listed as brokers, which some clients need for \
             failover. \"auto\" lists them for clients in the gateways' own network, if this \
             listener has neither TLS nor advertised. Use \"yes\" if all clients of this listener \
             can reach all gateways. \"no\" never lists them.";
    }
}

settings::choice! {
    /// Which clients of a listener get the site's other gateways listed as brokers.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ListGateways {
        /// Clients that can be assumed to reach the other gateways.
        Auto = "auto",
        /// All clients that need the list for failover.
        Yes = "yes",
        /// No clients. The other gateways do not advertise this listener either.
        No = "no",
    }
}

impl KafkaListener {
    /// Returns the settings that conflict with others, each with its remedy.
    pub fn contradictions(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let advertised = parse_address(&self.advertised).ok();
        let is_incomplete = advertised.is_some_and(|(host, port)| host.is_empty() || port == 0);
        let remedy = "needs a host and a port, as in gateway.example.com:9092";
        let tls_conflicts = self.tls().contradictions().into_iter();
        tls_conflicts
            .chain(self.tls_files(0).contradictions())
            .chain(is_incomplete.then_some(("advertised", remedy)))
    }
}
