//! The IP bytes of sites that are idle, refused or behind a NAT, beside what they count themselves.
//!
//! All sites run at the same time, each in a network namespace whose kernel counts its bytes.

use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use test_support::clock::{Clocks, HOUR};
use test_support::gateway::{Gateway, make_certificates};
use test_support::kafka::Kafka;
use test_support::lan::{Lan, SWITCH};
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::{Client, Hello};
use test_support::{secret_file, tools};

use crate::Options;
use crate::peers::{self, gateway};
use crate::table::Table;

const MONTH_S: f64 = 30.0 * 86_400.0;
/// A multiple of the longest wait after a refusal, and of the interval of the status records.
const PERIOD: Duration = Duration::from_secs(900);
const PASSWORD: &str = "sesame";
const NAT_TIMEOUT_S: u32 = 60;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Uplink {
    Kafka,
    Mqtt,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    Sending,
    OldPassword,
    NoRights,
    UnknownAuthority,
    BehindNat,
    BehindNatWithKeepAlive,
}

const CASES: [(&str, Uplink, State); 9] = [
    ("Kafka, idle", Uplink::Kafka, State::Idle),
    ("Kafka, a message a second", Uplink::Kafka, State::Sending),
    ("Kafka, an old password", Uplink::Kafka, State::OldPassword),
    ("Kafka, no rights", Uplink::Kafka, State::NoRights),
    (
        "Kafka, an unknown authority",
        Uplink::Kafka,
        State::UnknownAuthority,
    ),
    ("Kafka, behind a NAT", Uplink::Kafka, State::BehindNat),
    (
        "the same with tcp_keep_alive_s = 45",
        Uplink::Kafka,
        State::BehindNatWithKeepAlive,
    ),
    ("MQTT, idle", Uplink::Mqtt, State::Idle),
    ("MQTT, an old password", Uplink::Mqtt, State::OldPassword),
];

struct Site {
    name: String,
    state: State,
    place: u8,
    gateway: Gateway,
    clocks: Clocks,
    _folder: TempDir,
}

/// `bill`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("bill");
    // The network of the switch reaches no registry.
    let libs = peers::kafka::install(options)?;
    peers::debian("mosquitto", "mosquitto")?;
    peers::debian("nft", "nftables")?;
    let lan = Lan::new(2 * CASES.len() as u8);
    lan.enter_switch();
    prepare_switch(&lan);
    let folder = peers::folder(options, "bill")?;
    let dir = folder.path();
    make_certificates(dir, &[]);
    make_certificates(&dir.join("other"), &[]);
    let _servers = (start_kafka(&libs, dir)?, start_mosquitto(dir));
    let (earlier, mut sites) = (options.of_earlier_build(), Vec::new());
    for (name, uplink, state) in CASES {
        let earlier = earlier
            .as_ref()
            .filter(|_| state != State::BehindNatWithKeepAlive);
        let earlier = earlier.map(|options| (options, format!("{name}, before")));
        for (options, name) in [(options, name.to_owned())].into_iter().chain(earlier) {
            let place = sites.len() as u8 + 1;
            let config = config(dir, place, uplink, state);
            sites.push(Site::start(options, &lan, (name, state, place), &config)?);
        }
    }
    sleep(Duration::from_secs(20));
    pass_a_day(&sites);
    let before = Vec::from_iter(sites.iter().map(|site| site.bytes(&lan)));
    let time = if options.full { 4 * PERIOD } else { PERIOD };
    send_for(time, &sites, &lan);
    for (site, before) in sites.iter().zip(before) {
        let after = site.bytes(&lan);
        let (ip, counted) = (after.0 - before.0, after.1 - before.1);
        let share = format!("status counts {:.0} %", 100.0 * counted / ip);
        let month_mb = ip / time.as_secs_f64() * MONTH_S / 1e6;
        table.row(&*site.name, month_mb, "MB/month", share);
    }
    table.note(format!(
        "IP bytes in both directions, projected from {} s",
        time.as_secs()
    ));
    Ok(table)
}

/// Lets the clocks of the refused sites reach their second day.
fn pass_a_day(sites: &[Site]) {
    let refused = [State::OldPassword, State::NoRights, State::UnknownAuthority];
    for _ in 0..8 {
        for site in sites.iter().filter(|it| refused.contains(&it.state)) {
            site.clocks.pass(3 * HOUR);
        }
        sleep(Duration::from_secs(5));
    }
    sleep(Duration::from_secs(15));
}

fn send_for(time: Duration, sites: &[Site], lan: &Lan) {
    let connect = |site: &Site| {
        let door = site.gateway.mqtt();
        lan.run_at(site.place, || Client::connect(door, &Hello::v3("pump")))
    };
    let sending = sites.iter().filter(|it| it.state == State::Sending);
    let (mut pumps, started) = (Vec::from_iter(sending.map(connect)), Instant::now());
    for second in 1..=time.as_secs() {
        let payload = format!(r#"{{"pressure_bar":{:.2}}}"#, 4.0 + fastrand::f64());
        for pump in &mut pumps {
            pump.publish_acked("pumps/p1/state", payload.as_bytes());
        }
        sleep(Duration::from_secs(second).saturating_sub(started.elapsed()));
    }
}

impl Site {
    fn start(
        options: &Options,
        lan: &Lan,
        (name, state, place): (String, State, u8),
        config: &str,
    ) -> io::Result<Site> {
        run_at(lan, place, "ip link set eth0 gso_max_segs 1");
        if matches!(state, State::BehindNat | State::BehindNatWithKeepAlive) {
            let address = Lan::address(place);
            let rule =
                format!("nft add rule ip nat_router in ip saddr {address} ct state invalid drop");
            run_at(lan, SWITCH, &rule);
        }
        let folder = peers::folder(options, "site")?;
        let clocks = Clocks::up_for(&folder.path().join("clocks"), HOUR);
        let setup = gateway::starter(options, &folder).config(config);
        let gateway = setup.under(&lan.at(place)).clock(&clocks).start();
        gateway.ask(&["publish", "pumps/p1/state", "{}"]);
        Ok(Site {
            name,
            state,
            place,
            gateway,
            clocks,
            _folder: folder,
        })
    }

    /// The IP bytes on the site's cable so far, and the bytes that the gateway has counted.
    fn bytes(&self, lan: &Lan) -> (f64, f64) {
        let link = &self.gateway.status()["uplinks"][0]["link"];
        let counted = ["sent_bytes", "received_bytes"].map(|key| link[key].as_f64().unwrap());
        let read = |name| std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap();
        let (netstat, cards) = lan.run_at(self.place, || (read("netstat"), read("dev")));
        let mut lines = netstat.lines().filter(|it| it.starts_with("IpExt:"));
        let (names, values) = (lines.next().unwrap(), lines.next().unwrap());
        let all = names.split(' ').zip(values.split(' '));
        let octets = all.filter(|(name, _)| ["InOctets", "OutOctets"].contains(name));
        let octets: f64 = octets.map(|(_, it)| it.parse::<f64>().unwrap()).sum();
        // The kernel counts the bytes of the site's own devices once in each direction.
        let mut local = cards.split_once("lo:").unwrap().1.split_whitespace();
        let local: f64 = local.next().unwrap().parse().unwrap();
        (octets - 2.0 * local, counted.iter().sum())
    }
}

fn run_at(lan: &Lan, place: u8, line: &str) {
    let (program, args) = line.split_once(' ').unwrap();
    tools::stdout_of(lan.command(place, program).args(args.split(' ')));
}

/// Makes each segment a packet of its own, and lets the switch forget idle connections.
fn prepare_switch(lan: &Lan) {
    for line in [
        "ip link set switch gso_max_segs 1",
        "nft add table ip nat_router",
        "nft add chain ip nat_router in { type filter hook input priority 0; }",
        "nft add rule ip nat_router in ct state established accept",
        "sysctl net.netfilter.nf_conntrack_tcp_loose=0",
        &format!("sysctl net.netfilter.nf_conntrack_tcp_timeout_established={NAT_TIMEOUT_S}"),
    ] {
        run_at(lan, SWITCH, line);
    }
}

fn config(dir: &Path, place: u8, uplink: Uplink, state: State) -> String {
    let password = if state == State::OldPassword {
        "old"
    } else {
        PASSWORD
    };
    let password = secret_file(&dir.join(format!("password-{place}")), password);
    let user = if state == State::NoRights {
        "retired"
    } else {
        "edge"
    };
    let authority: PathBuf = match state {
        State::UnknownAuthority => dir.join("other/tls/ca.crt"),
        _ => dir.join("tls/ca.crt"),
    };
    let keep_alive = match state {
        State::BehindNatWithKeepAlive => "tcp_keep_alive_s = 45",
        _ => "",
    };
    let login = format!("user = '{user}'\npassword_file = {password:?}");
    let tls = format!("ca_file = {authority:?}\nserver_name = 'localhost'");
    let server = Lan::address(SWITCH);
    let uplink = match uplink {
        Uplink::Kafka => format!(
            "[central]\nbootstrap = ['{server}:9093']\ntopic = '{{site}}.{{topic}}'\n{keep_alive}\n\
             [central.commands]\nallow = ['pumps/+/set']\n[central.tls]\nenabled = true\n{tls}\n\
             [central.sasl]\nmechanism = 'SCRAM-SHA-512'\n{login}\n"
        ),
        Uplink::Mqtt => format!(
            "[[uplink]]\nname = 'hub'\nmqtt = 'mqtts://{server}:8883'\n{login}\n\
             status_topic = 'edge-status/{{site}}'\n[uplink.tls]\n{tls}\n"
        ),
    };
    format!("[site]\nname = 'site-{place:02}'\n{uplink}")
}

/// Starts a Kafka with TLS and SCRAM, at which the user `retired` has no rights.
fn start_kafka(libs: &Path, dir: &Path) -> io::Result<Kafka> {
    let [key, chain] = ["key", "crt"].map(|it| dir.join(format!("tls/server.{it}")));
    let pem = std::fs::read_to_string(key)? + &std::fs::read_to_string(chain)?;
    let settings = format!(
        "ssl.keystore.type=PEM\nssl.keystore.location={}\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
         listener.name.guarded.scram-sha-512.sasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required;\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:ANONYMOUS;User:edge\n",
        secret_file(&dir.join("kafka.pem"), &pem).display()
    );
    let user = |name| format!("--add-scram=SCRAM-SHA-512=[name={name},password={PASSWORD}]");
    let users = ["edge", "retired"].map(user);
    let listener = format!("GUARDED://{}:9093,", Lan::address(SWITCH));
    let mut kafka = Kafka::new(&dir.join("kafka"), libs, &listener, &settings, &users);
    kafka.resume();
    Ok(kafka)
}

fn start_mosquitto(dir: &Path) -> Mosquitto {
    let (folder, address) = (dir.display(), Lan::address(SWITCH));
    let passwords = format!("{folder}/passwd");
    tools::output_of(
        "mosquitto_passwd",
        &["-b", "-c", &passwords, "edge", PASSWORD],
    );
    let lines = format!(
        "password_file {passwords}\nlistener 8883 {address}\n\
         certfile {folder}/tls/server.crt\nkeyfile {folder}/tls/server.key\n"
    );
    Mosquitto::without_accounts(dir, &lines)
}
