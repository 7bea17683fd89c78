//! The steps of the guide from the servers to the first trial, and the machines that they leave.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tempfile::TempDir;
use test_support::clock::{Clocks, HOUR};
use test_support::influx::Influx;
use test_support::lan::Lan;
use test_support::mosquitto::Mosquitto;
use test_support::process::Process;
use test_support::relay::{Link, Relay};
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, reserved_address, scratch};

use super::devices::Logins;
use crate::guide::{Guide, read};
use crate::machine::{CONFIG, DATA, Machine};
use crate::owner::sees;

/// The gateway's place in the network. The servers and the devices run there, too.
pub const PLACE: u8 = 1;

const CARD_MIB: u64 = 512;

const PHONE: &str = "-h hub.example.com -p 8883 --cafile hub.crt -u phone -P PHONE_PASSWORD";

/// The machines of the guide.
pub struct Installation {
    pub guide: Arc<Guide>,
    pub gateway: Machine,
    pub clocks: Clocks,
    pub influx: Influx,
    /// The ways from the gateway to InfluxDB and to Mosquitto.
    pub links: [Relay; 2],
    _mosquitto: Mosquitto,
    hub: Machine,
    /// The filesystem of the gateway's data folder.
    pub card: SmallDisk,
    _folder: TempDir,
    _lan: Lan,
}

impl Installation {
    /// Prepares the servers, and installs the package. The calling thread moves to the new network.
    pub fn new() -> Installation {
        let lan = Lan::new(1);
        lan.entrance(PLACE)();
        let guide = Arc::new(Guide::read("home"));
        guide.replace("192.168.1.20", &Lan::address(PLACE).to_string());
        guide.replace("hub.example.com", "localhost");
        let mut hub = Machine::new(&guide, &[]);
        let influx = prepare_influx(&guide, &mut hub);
        let mosquitto = prepare_mosquitto(&guide, &mut hub);
        let links = [without_date(influx.address), mosquitto.address]
            .map(|server| Relay::start(reserved_address(), server, Link::Far(Duration::ZERO)));
        guide.replace("nas.example.com:8086", &links[0].address.to_string());
        let port = links[1].address.port();
        guide.replace("hub.example.com:8883", &format!("localhost:{port}"));

        let folder = scratch();
        let clocks = Clocks::up_for(&folder.path().join("clocks"), HOUR);
        let mut gateway = Machine::new(&guide, &[]);
        let card = SmallDisk::mount(CARD_MIB);
        fs::create_dir(card.at.join("edge-broker")).unwrap();
        fs::remove_dir_all(gateway.path("/var/lib")).unwrap();
        symlink(&card.at, gateway.path("/var/lib")).unwrap();
        gateway.environment = clocks.environment();
        if card.is_in_memory() {
            let allowed = ("EDGE_BROKER_STORAGE__ALLOW_VOLATILE".into(), "true".into());
            gateway.environment.push(allowed);
        }
        gateway.adjust = Box::new(|setup| setup.memory_limit(512 << 20));
        fs::copy(hub.path("/home/hub.crt"), gateway.path("/home/hub.crt")).unwrap();
        let mut installation = Installation {
            guide,
            gateway,
            clocks,
            influx,
            links,
            _mosquitto: mosquitto,
            hub,
            card,
            _folder: folder,
            _lan: lan,
        };
        installation.insert_new_card();
        installation
    }

    /// Leaves the gateway as the package does on an empty card: it runs with the package's file.
    pub fn insert_new_card(&mut self) {
        fs::remove_dir_all(self.gateway.path(DATA)).unwrap();
        let file = read("edge-broker/package/edge-broker.toml");
        fs::write(self.gateway.path(CONFIG), file).unwrap();
        self.gateway.start();
    }

    /// Step 2 of the guide.
    pub fn set_up_gateway(&mut self) -> Logins {
        let logins = Logins::printed_in(&self.gateway.follow("edge-broker init"));
        self.guide.replace("SENSOR_PASSWORD", logins.of("sensor"));
        self.guide.replace("WEATHER_PASSWORD", logins.of("weather"));
        let mut said = self.gateway.follow("uplink check");
        said += &self.gateway.run("edge-broker check-config");
        assert!(!said.contains("warn"), "{said}");
        logins
    }

    /// Step 4 of the guide. It leaves the oven hot and the heating on.
    pub fn try_out(&mut self) {
        self.gateway.follow("/publish/weather");
        assert_eq!(self.gateway.follow("mosquitto_sub"), "true");
        assert_contains(&self.gateway.follow("uplink flush"), ",48.2]");
        let said = self.gateway.follow("edge-broker ledger");
        assert!(said.starts_with("OK"), "{said}");
    }

    /// A phone that prints the topic and the payload of each message of the house.
    pub fn watch_on_phone(&self) -> Process {
        let command = format!("exec mosquitto_sub {PHONE} -v -q 1 -t 'sites/home/#'");
        let mut phone = Process::start(&mut self.hub.shell(&self.guide.filled(&command)));
        phone.until("the gateway is online", |lines| {
            lines.iter().position(|it| it == "sites/home/online 1")
        });
        phone
    }

    pub fn switch_heating_by_phone(&mut self, state: &str) {
        let message = format!("-q 1 -t sites/home/cmnd/heating/POWER -m {state}");
        let command = format!("mosquitto_pub {PHONE} {message}");
        self.hub.run(&self.guide.filled(&command));
    }
}

fn prepare_influx(guide: &Guide, nas: &mut Machine) -> Influx {
    let mut influx = Influx::start();
    influx.query("DROP DATABASE raw");
    guide.replace("localhost:8086", &influx.address.to_string());
    let said = nas.follow("CREATE DATABASE");
    assert!(!said.contains("error"), "{said}");
    influx.require_logins();
    sees(
        "InfluxDB refuses strangers",
        || match test_support::gateway::get(influx.address, "/query?q=SHOW+DATABASES") {
            Ok((401, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    influx
}

/// An address at which InfluxDB answers without the header `Date`. A test cannot move the clock of
/// a program in Go, so after a skip the gateway would rightly raise `clock.wrong`.
fn without_date(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            let Ok(far) = TcpStream::connect(server) else {
                continue;
            };
            let ends = Arc::new([near, far]);
            let back = ends.clone();
            thread::spawn(move || pass_answers(&back[1], &back[0]));
            thread::spawn(move || {
                let _ = io::copy(&mut &ends[0], &mut &ends[1]);
                ends[1].shutdown(Shutdown::Write)
            });
        }
    });
    address
}

/// InfluxDB writes the head of an answer in one piece.
fn pass_answers(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    let mut buffer = [0; 16 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let piece = &mut buffer[..length];
        if let Some(at) = piece.windows(6).position(|it| it == b"\nDate:") {
            piece[at..at + 6].copy_from_slice(b"\nSent:");
        }
        to.write_all(piece)?;
    }
    to.shutdown(Shutdown::Both)
}

fn prepare_mosquitto(guide: &Guide, hub: &mut Machine) -> Mosquitto {
    let folder = hub.path("/etc/mosquitto");
    fs::create_dir_all(folder.join("conf.d")).unwrap();
    guide.replace("/etc/mosquitto", folder.to_str().unwrap());
    // Mosquitto stays root here, because a user namespace may have no other user.
    hub.add_program("chown", "#!/bin/sh\n");
    hub.follow("mosquitto_passwd");
    assert_eq!(hub.other_units, ["restart mosquitto"]);
    let config = folder.join("mosquitto.conf");
    let lines = format!("user root\ninclude_dir {}/conf.d\n", folder.display());
    fs::write(&config, lines).unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], 8883));
    Mosquitto::try_start(config, address).expect("Mosquitto takes the guide's file")
}
