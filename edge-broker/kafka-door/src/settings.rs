//! Settings of the Kafka door: `[kafka]` and `[[kafka.listener]]`.

use door::pki::TlsVersion;
use door::{Anonymous, ClientCertificate, ClientIdentity, parse_address};

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;

settings::settings! {
    /// `[kafka]`
    pub struct KafkaSettings {
        connections_max: usize = 4000, Int(1, 100_000),
            "most connections at the same time; a client has two or three";
        login_timeout_s: u64 = 10, Int(1, 300),
            "a connection that has to log in must be done with TLS and SASL within this time";
        idle_s_max: u64 = 600, Int(1, 86_400),
            "a connection without a request for so long is closed";
        member_timeout_s: u32 = 45, Int(6, 1800),
            "a consumer with group.protocol=consumer loses its partitions after so long without a \
             heartbeat; classic ones bring their own session.timeout.ms";
        #[serde(with = "settings::size")]
        request_bytes_max: usize = 100 << 20, Bytes(64 * KIB, 100 * MIB),
            "largest request; a topic has its own limit for each batch, max.message.bytes";
        #[serde(with = "settings::size")]
        in_flight_bytes_max: usize = 24 << 20, Bytes(8 * MIB, 1024 * MIB),
            "memory for requests and answers of all clients, beside memory.bytes_max; when it is \
             full, clients wait, and those that stall are closed";
        ..
        /// The `[[kafka.listener]]` sections.
        listener: Vec<KafkaListener> = vec![KafkaListener::default()];
    }
}

settings::listener! {
    /// One `[[kafka.listener]]` section.
    pub struct KafkaListener {
        address: String = "localhost:9092".into(), AddressOrOff,
            "localhost = this machine only; \":9092\" = every address it has; \"\" = off";
        advertised: String = String::new(), AddressOrOff,
            "host:port that clients are told to use, behind a router or in a container; \"\" = the \
             address that each came to, or its name for it if the certificate has only that";
        cert_file: String = String::new(), Text,
            "certificate of this gateway (PEM); \"\" = no TLS. edge-broker certificate makes one";
    } with TLS of "kafka.listener" {
        #[serde(with = "settings::text")]
        allow_anonymous: Anonymous = Anonymous::Loopback, Choice(Anonymous::NAMES),
            "clients without SASL or a certificate may connect: loopback = from this machine | yes \
             = from everywhere | no = not at all";
        #[serde(with = "settings::text")]
        list_gateways: ListGateways = ListGateways::Auto, Choice(ListGateways::NAMES),
            "other gateways of the site are listed as brokers to clients that need that for \
             failover: auto = to clients in the gateways' own network, without TLS or advertised \
             | yes = all clients of this listener can use all gateways | no";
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
