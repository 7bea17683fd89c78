//! The time that a press at QoS 0 takes to a reader of the log, and what its commits cost.

use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use test_support::mqtt::{Client, Hello};
use test_support::reserved_address;

use super::fresh;
use crate::Options;
use crate::peers::gateway::{Gateway, Setup};
use crate::peers::{self, Peer, mosquitto};
use crate::table::Table;

const BUTTON: &str = "zigbee2mqtt/button";
const PRESSES: usize = 20;
const SENSORS: u32 = 100;
const PERIOD: Duration = Duration::from_millis(10);
/// The time for readers to connect, and for the sensors to begin.
const SETTLING: Duration = Duration::from_secs(2);

/// `button`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("button");
    for reader in [Reader::Bridge, Reader::Kafka, Reader::History] {
        let mut home = Home::start(options, reader)?;
        let [at_1, at_0] = [1, 0].map(|qos| home.sorted_delays_ms(qos)[PRESSES / 2]);
        let more = format!("{at_0:.1} - {at_1:.1} ms");
        table.row(
            format!("{reader:?}: beyond QoS 1, p50"),
            at_0 - at_1,
            "ms",
            more,
        );
        let mut home = Home::start(options, reader)?;
        let delays_ms = beside_sensors(home.gateway.address, || home.sorted_delays_ms(0));
        let what = format!("{reader:?}: beyond QoS 1, beside {SENSORS} sensors, p95");
        table.figure(what, delays_ms[PRESSES * 95 / 100] - at_1, "ms");
    }
    let ours = written_per_s(options)?;
    table.figure("writes for those sensors with a bridge", ours / 1e3, "kB/s");
    if let Some(other) = options.of_earlier_build() {
        table.figure(
            "the same / the other build",
            ours / written_per_s(&other)?,
            "x",
        );
    }
    Ok(table)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reader {
    Bridge,
    Kafka,
    History,
}

/// A gateway with one reader.
struct Home {
    gateway: Gateway,
    await_press: Box<dyn FnMut()>,
    _upstream: Option<Peer>,
    _folder: TempDir,
}

impl Home {
    fn start(options: &Options, reader: Reader) -> io::Result<Home> {
        let start_upstream = || mosquitto::start_with(options, "set_tcp_nodelay true\n");
        let upstream = (reader == Reader::Bridge)
            .then(start_upstream)
            .transpose()?;
        let uplink =
            |it: &Peer| format!("[[uplink]]\nname = 'hub'\nmqtt = 'mqtt://{}'", it.address);
        let kafka = reserved_address();
        let setup = Setup {
            config: &upstream.as_ref().map(uplink).unwrap_or_default(),
            kafka: Some(kafka),
            ..Setup::default()
        };
        let (gateway, folder) = fresh(options, "button", &setup)?;
        let await_press = match &upstream {
            Some(upstream) => subscriber(upstream.address, BUTTON),
            None if reader == Reader::Kafka => consumer(kafka)?,
            None => subscriber(gateway.address, &format!("$history/1s/{BUTTON}")),
        };
        sleep(SETTLING);
        Ok(Home {
            gateway,
            await_press,
            _upstream: upstream,
            _folder: folder,
        })
    }

    fn sorted_delays_ms(&mut self, qos: u8) -> Vec<f64> {
        let mut button = Client::connect(self.gateway.address, &Hello::v3("button"));
        let mut random = fastrand::Rng::with_seed(1);
        let press = |_| {
            sleep(Duration::from_millis(random.u64(50..500)));
            let began = Instant::now();
            button.publish(BUTTON, br#"{"action":"single"}"#, qos, false);
            (self.await_press)();
            began.elapsed().as_secs_f64() * 1e3
        };
        let mut delays_ms = Vec::from_iter((0..PRESSES).map(press));
        delays_ms.sort_by(f64::total_cmp);
        delays_ms
    }
}

fn subscriber(address: SocketAddr, filter: &str) -> Box<dyn FnMut()> {
    let mut lamp = Client::connect(address, &Hello::v3("lamp"));
    lamp.subscribe(&[(filter, 0)]);
    Box::new(move || drop(lamp.receive()))
}

struct Kcat(Child);

impl Drop for Kcat {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn consumer(address: SocketAddr) -> io::Result<Box<dyn FnMut()>> {
    let mut command = Command::new(peers::debian("kcat", "kcat")?);
    command.args([
        "-b",
        &address.to_string(),
        "-Cqu",
        "-t",
        "mqtt",
        "-o",
        "end",
        "-f",
        "%k\n",
    ]);
    let mut kcat = Kcat(command.stdout(Stdio::piped()).spawn()?);
    let mut keys = BufReader::new(kcat.0.stdout.take().unwrap()).lines();
    Ok(Box::new(move || {
        let _runs = &kcat;
        assert!(keys.any(|key| key.unwrap() == BUTTON), "kcat has ended");
    }))
}

/// Does some work while each of the sensors sends a reading every second, at QoS 0.
fn beside_sensors<T>(address: SocketAddr, work: impl FnOnce() -> T) -> T {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut sensors = Client::connect(address, &Hello::v3("sensors"));
            let (mut random, began) = (fastrand::Rng::with_seed(1), Instant::now());
            // The limit ends the thread if the work panics.
            for number in (0..SENSORS * 600).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                sleep((PERIOD * number).saturating_sub(began.elapsed()));
                let payload = format!(r#"{{"t":{:.1}}}"#, 60.0 + 10.0 * random.f64());
                let topic = format!("plant/{}/temp", number % SENSORS);
                sensors.publish(&topic, payload.as_bytes(), 0, false);
            }
        });
        sleep(SETTLING);
        let result = work();
        is_over.store(true, Ordering::Relaxed);
        result
    })
}

/// The bytes for each second, from the first reading on.
fn written_per_s(options: &Options) -> io::Result<f64> {
    let home = Home::start(options, Reader::Bridge)?;
    let written = || home.gateway.server.figure("io", "write_bytes:").unwrap();
    let (before, began) = (written(), Instant::now());
    beside_sensors(home.gateway.address, || {
        sleep(Duration::from_secs(options.seconds))
    });
    Ok((written() - before) as f64 / began.elapsed().as_secs_f64())
}
