//! The sensor in C, built by CMake, sleeps and wakes in QEMU. The test plays its modem and its
//! alarm clock, and reads its console.
//!
//! An hour of sleep passes only on the sensor's clock. So a reading that has waited for three wakes
//! has to be stored with a time of three hours ago.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use test_support::gateway::{Gateway, Setup};
use test_support::process::{Process, run};
use test_support::sensor::KEY_HEX;
use test_support::{eventually, proved, scratch};

const TIMEOUT: Duration = Duration::from_secs(60);
/// QEMU's board with a Cortex-M3, which also runs the code for an M0+.
pub const M3: &str = "mps2-an385";
const HOUR_MS: u128 = 3_600_000;
/// The sensor with the large variants of the ciphers does not fit.
const PROGRAM_BYTES_MAX: u32 = 21_400;

/// Builds the sensor in the source tree, and returns its file.
fn build() -> PathBuf {
    let out = std::env::var("CARGO_TARGET_DIR").unwrap_or("../target".into()) + "/c-sensor";
    for words in [
        &["-S", "../examples/firmware/c-sensor", "-B"][..],
        &["--build"],
    ] {
        let made = Command::new("cmake")
            .args(words)
            .arg(&out)
            .output()
            .unwrap();
        assert!(made.status.success(), "{made:?}");
    }
    let program = Path::new(&out).join("sensor");
    check_size(&program, PROGRAM_BYTES_MAX);
    program
}

pub fn check_size(program: &Path, bytes_max: u32) {
    let sizes = run(Command::new("arm-none-eabi-size").arg(program));
    let bytes: u32 = sizes[1].split_whitespace().next().unwrap().parse().unwrap();
    assert!(bytes <= bytes_max, "{bytes} bytes");
    proved!("the whole C sensor takes {bytes} bytes of flash");
}

/// One wake, as the console shows it.
struct Wake {
    had_line: bool,
    said: String,
}

impl Wake {
    fn all(&self, label: &'static str) -> impl Iterator<Item = &str> {
        self.said
            .lines()
            .filter_map(move |it| it.strip_prefix(label))
    }

    fn has_delivered(&self) -> bool {
        self.said.contains("delivered")
    }
}

struct Board {
    _qemu: Process,
    uart: UnixStream,
    console: UnixStream,
    modem: Option<TcpStream>,
    wakes: Vec<Wake>,
    /// Whether the next wake is a cold start.
    has_new_battery: bool,
}

/// Copies the bytes that have come, and returns their number. A broken line loses them.
fn relay(mut from: impl Read, mut to: impl Write) -> usize {
    let mut bytes = [0; 1024];
    let len = from.read(&mut bytes).unwrap_or(0);
    to.write_all(&bytes[..len]).map_or(0, |()| len)
}

impl Board {
    fn start(dir: &Path, machine: &str, program: &Path) -> Board {
        let sockets = ["uart", "console"].map(|name| dir.join(name));
        let mut qemu = Command::new("qemu-system-arm");
        qemu.args("-display none -monitor none -M".split(' '));
        qemu.args([machine, "-kernel"]).arg(program);
        for socket in &sockets {
            qemu.args(["-serial", &format!("unix:{},server=on", socket.display())]);
        }
        let _qemu = Process::start(&mut qemu);
        let [uart, console] = sockets.map(|socket| {
            let port = eventually("QEMU listens", TIMEOUT, || {
                UnixStream::connect(&socket).ok()
            });
            port.set_nonblocking(true).unwrap();
            port
        });
        Board {
            _qemu,
            uart,
            console,
            modem: None,
            wakes: Vec::new(),
            has_new_battery: false,
        }
    }

    fn dial(&mut self, gateway: SocketAddr) {
        let line = TcpStream::connect(gateway).unwrap();
        line.set_nodelay(true).unwrap();
        line.set_nonblocking(true).unwrap();
        self.modem = Some(line);
    }

    /// Lets the sensor run until it sleeps. `watch` sees how many bytes the gateway has sent.
    fn wake(&mut self, mut watch: impl FnMut(usize)) -> &Wake {
        if !self.wakes.is_empty() {
            let is_cold = std::mem::take(&mut self.has_new_battery);
            let signal = if is_cold { b"B" } else { b"!" };
            self.console.write_all(signal).unwrap();
        }
        let (mut said, mut answered, begun) = (Vec::new(), 0, Instant::now());
        while !said.ends_with(b"asleep\n") {
            assert!(begun.elapsed() < TIMEOUT, "the sensor stays awake");
            relay(&self.console, &mut said);
            if let Some(modem) = &self.modem {
                relay(&self.uart, modem);
                answered += relay(modem, &self.uart);
                watch(answered);
            } else {
                relay(&self.uart, std::io::sink());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        let (had_line, said) = (self.modem.is_some(), String::from_utf8(said).unwrap());
        assert!(!said.contains("dropped"), "the outbox is full: {said}");
        self.wakes.push_mut(Wake { had_line, said })
    }

    fn commands(&self) -> Vec<&str> {
        self.wakes
            .iter()
            .flat_map(|it| it.all("command "))
            .collect()
    }

    /// Wakes the sensor until it has delivered everything and has run so many commands.
    fn settle(&mut self, commands: usize) {
        let is_done = |_| self.wake(drop).has_delivered() && self.commands().len() >= commands;
        assert!((0..60).any(is_done), "the sensor does not catch up");
    }
}

/// The readings in the log, each with its age in whole hours.
fn stored_readings(gateway: &Gateway) -> Vec<(String, usize)> {
    let log = gateway.command(r"tail --mqtt dev/meter-1/litres --from-beginning -e -f %s,%T\n");
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let parse = |line: &str| {
        let (value, time_ms) = line.split_once(',').unwrap();
        let hours = (now_ms - time_ms.parse::<u128>().unwrap()) / HOUR_MS;
        (value.to_owned(), hours as usize)
    };
    log.lines().map(parse).collect()
}

fn check_readings(gateway: &Gateway, wakes: &[Wake]) {
    let mut stored = stored_readings(gateway).into_iter();
    for (at, wake) in wakes.iter().enumerate() {
        let mut least = wakes[at..].iter().position(|it| it.had_line).unwrap();
        if !wakes[..at].iter().any(Wake::has_delivered) {
            // The sensor keeps ages only once its outbox has been empty.
            least = 0;
        }
        let most = wakes[at..].iter().position(Wake::has_delivered).unwrap();
        for reading in wake.all("reading ") {
            let (value, hours) = stored.next().unwrap();
            assert_eq!(value, reading);
            assert!(
                (least..=most).contains(&hours),
                "{value}: {hours} hours old"
            );
        }
    }
    assert_eq!(stored.next(), None);
}

/// Lets a program live on one of QEMU's boards, through commands, an outage and killed gateways.
pub fn live(machine: &str, program: &Path, wakes: usize, outage: usize) {
    let (data, sockets) = (scratch(), scratch());
    let setup = Setup::on(data.path()).args(&["--device", "127.0.0.1:0"]);
    let mut gateway = setup.start();
    gateway.ask(&["device", "add", "meter-1", "--key", KEY_HEX]);
    let mut board = Board::start(sockets.path(), machine, program);
    let mut commands = Vec::new();
    board.dial(gateway.device());
    board.settle(0);
    for wake in 1..wakes {
        if wake % 20 == 10 {
            for text in [
                format!("open-{wake}"),
                "reset".into(),
                format!("close-{wake}"),
            ] {
                gateway.ask(&["publish", "dev/meter-1/do", &text]);
                commands.push(text);
            }
        }
        if wake == wakes / 4 {
            board.modem = None;
        } else if wake == wakes / 4 + outage {
            board.dial(gateway.device());
        }
        if wake % 200 != 30 {
            board.wake(drop);
            continue;
        }
        // The gateway dies when it has sent CHALLENGE, WELCOME and a command.
        let mut victim = Some(gateway);
        board.wake(|bytes| {
            if let Some(gateway) = victim.take_if(|_| bytes > 90) {
                gateway.kill9();
            }
        });
        drop(victim);
        gateway = setup.start();
        board.dial(gateway.device());
    }
    board.settle(commands.len());
    assert_eq!(board.commands(), commands);
    check_readings(&gateway, &board.wakes);
    let (wakes, commands) = (board.wakes.len(), commands.len());
    proved!("{wakes} wakes in C: each reading once with its time, {commands} commands once each");
}

#[test]
fn a_sensor_in_c_sleeps_through_an_outage_and_a_killed_gateway() {
    live(M3, &build(), 40, 3);
}

/// Changes the battery while readings wait. The gateway is away until the second wake after that,
/// which is no cold start.
pub fn change_battery(program: &Path) {
    let sockets = scratch();
    let gateway = Setup::fresh().args(&["--device", "127.0.0.1:0"]).start();
    gateway.ask(&["device", "add", "meter-1", "--key", KEY_HEX]);
    let mut board = Board::start(sockets.path(), M3, program);
    board.dial(gateway.device());
    board.settle(0);
    board.modem = None;
    board.wake(drop);
    board.wake(drop);
    board.has_new_battery = true;
    board.wake(drop);
    board.dial(gateway.device());
    board.settle(0);
    let stored = stored_readings(&gateway);
    assert_eq!(stored.len(), board.wakes.len());
    assert!(stored.iter().all(|(_, hours)| *hours == 0), "{stored:?}");
}

#[test]
fn long_a_sensor_in_c_wakes_a_thousand_times() {
    live(M3, &build(), 1000, 24);
}
