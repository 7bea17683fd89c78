//! Ten thousand devices with `firmware-client`, a message of each every second, beside MQTT. The
//! gateway has one core.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use firmware_client::{Client, Device, Event, Level, Ram};
use smol::future::or;
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;

use super::connections::raise_file_limit;
use super::{fresh, megabytes};
use crate::peers::gateway::{Gateway, Setup, data};
use crate::table::Table;
use crate::{Options, client};

const DEVICES: usize = 10_000;
const KEY_HEX: &str = "07070707070707070707070707070707";
const PAYLOAD: &[u8] = b"21.5";

/// Time in which all connect; measuring begins behind it.
const SETTLE: Duration = Duration::from_secs(20);

/// Sums over all devices.
#[derive(Default)]
struct Tally {
    acknowledged: AtomicU64,
    bytes: AtomicU64,
}

/// Gives all threads of a process these cores, such as "0" or "1-3"; too many do no harm.
fn pin(pid: u32, cores: &str) {
    let pid = pid.to_string();
    let mut taskset = std::process::Command::new("taskset");
    taskset.args(["--all-tasks", "--cpu-list", "--pid", cores, &pid]);
    // It gives up at a thread that has just ended.
    test_support::wait_until("taskset works", Duration::from_secs(10), || {
        taskset.output().is_ok_and(|it| it.status.success())
    });
}

/// `devices`.
pub fn run(options: &Options) -> io::Result<Table> {
    raise_file_limit()?;
    let mut table = Table::new("devices");
    for kind in ["firmware-client, sealed", "MQTT 3.1.1, QoS 1"] {
        let port = test_support::reserved_address().port();
        let config = format!("[device]\nlistener = \"127.0.0.1:{port}\"\n");
        let setup = Setup {
            config: &config,
            ..Setup::default()
        };
        let (gateway, folder) = fresh(options, "devices", &setup)?;
        pin(gateway.server.pid(), "0");
        pin(std::process::id(), "1-1023");
        let is_mqtt = kind.starts_with("MQTT");
        let address = match is_mqtt {
            true => gateway.address,
            false => {
                add_all(Path::new(&data(folder.path())))?;
                SocketAddr::from(([127, 0, 0, 1], port))
            }
        };
        measure(options, &gateway, (kind, is_mqtt, address), &mut table);
        gateway.server.terminate();
        pin(std::process::id(), "0-1023");
    }
    Ok(table)
}

fn measure(
    options: &Options,
    gateway: &Gateway,
    (kind, is_mqtt, address): (&str, bool, SocketAddr),
    table: &mut Table,
) {
    let tally = Arc::new(Tally::default());
    let tasks: Vec<smol::Task<()>> = (0..DEVICES)
        .map(|number| {
            let tally = tally.clone();
            smol::spawn(async move {
                let served = match is_mqtt {
                    true => mqtt(number, address, &tally).await,
                    false => device(number, address, &tally).await,
                };
                if let Err(error) = served {
                    eprintln!("device {number}: {error}");
                }
            })
        })
        .collect();
    std::thread::sleep(SETTLE);
    let look = || {
        let (count, bytes) = (tally.acknowledged.load(Relaxed), tally.bytes.load(Relaxed));
        (Instant::now(), count, bytes, gateway.server.cpu())
    };
    let before = look();
    std::thread::sleep(Duration::from_secs(options.seconds.max(10)));
    let after = look();
    let seconds = (after.0 - before.0).as_secs_f64();
    let count = (after.1 - before.1) as f64;
    let per_s = count / seconds;
    let cpu = (after.3 - before.3).as_secs_f64() / seconds * 100.0;
    let bytes = (after.2 - before.2) as f64 / count - PAYLOAD.len() as f64;
    let row = |what: &str| format!("{DEVICES} x 1 msg/s, {kind}: {what}");
    table.figure(row("stored"), per_s, "msg/s");
    table.row(row("CPU of the gateway"), cpu, "%", String::new());
    table.row(
        row("bytes on the line beside the payload"),
        bytes,
        "B",
        String::new(),
    );
    let resident = megabytes(gateway.server.memory_bytes());
    table.row(row("memory"), resident, "MB", String::new());
    drop(tasks);
}

/// Lets every device in, through the socket of the commands.
fn add_all(data: &Path) -> io::Result<()> {
    let socket = UnixStream::connect(data.join("admin.sock"))?;
    let mut answers = BufReader::new(socket.try_clone()?);
    let mut socket = socket;
    for number in 0..DEVICES {
        let name = name(number);
        let body = format!("{{\"name\":\"{name}\",\"allow\":[],\"key\":\"{KEY_HEX}\"}}");
        let head = format!("host: localhost\r\ncontent-length: {}", body.len());
        write!(socket, "POST /devices/add HTTP/1.1\r\n{head}\r\n\r\n{body}")?;
        let mut length = 0;
        let mut line = String::new();
        while answers.read_line(&mut line)? > 2 {
            if let Some(text) = line.to_lowercase().strip_prefix("content-length:") {
                length = text.trim().parse().unwrap_or(0);
            }
            line.clear();
        }
        answers.read_exact(&mut vec![0; length])?;
    }
    Ok(())
}

fn name(number: usize) -> String {
    format!("device-{number:05}")
}

/// Devices do not connect or send all at the same moment.
fn first_ms(number: usize) -> u64 {
    number as u64 % 1000
}

async fn wait_for_turn(number: usize) {
    smol::Timer::after(Duration::from_millis(5 * first_ms(number))).await;
}

async fn device(number: usize, address: SocketAddr, tally: &Tally) -> io::Result<()> {
    wait_for_turn(number).await;
    let begun = Instant::now();
    let now_ms = || begun.elapsed().as_millis() as u64;
    let (name, topic) = (name(number), format!("dev/{}/t", name(number)));
    let identity = Device {
        name: &name,
        key: [7; 16],
    };
    let random = (number as u64 + 1).to_le_bytes();
    let mut client: Client<Ram<256>> = Client::with_outbox(identity, random, Ram::new());
    let topic = client.topic(&topic).unwrap();
    let mut line = TcpStream::connect(address).await?;
    line.set_nodelay(true)?;
    client.connect(now_ms());
    let mut next_ms = 1000;
    let (mut timer, mut timer_at) = (smol::Timer::never(), u64::MAX);
    loop {
        let now = now_ms();
        if now >= next_ms {
            next_ms += 1000;
            // A full outbox shows as a message that is missing.
            let _ = client.publish(topic, b"", PAYLOAD, Level::Disk, now);
        }
        loop {
            let bytes = client.transmit(now).to_vec();
            if bytes.is_empty() {
                break;
            }
            line.write_all(&bytes).await?;
            tally.bytes.fetch_add(bytes.len() as u64, Relaxed);
            client.sent(bytes.len());
        }
        let wakeup = client.next_wakeup(now).unwrap_or(next_ms).min(next_ms);
        // Set only for an earlier moment: timers cost more than what they call.
        if wakeup < timer_at {
            timer.set_after(Duration::from_millis(wakeup.saturating_sub(now)));
            timer_at = wakeup;
        }
        let mut bytes = [0; 256];
        let read = async { line.read(&mut bytes).await.map(Some) };
        let tick = async {
            (&mut timer).await;
            Ok(None)
        };
        let count = or(read, tick).await?;
        if count.is_none() {
            timer_at = u64::MAX;
        }
        if let Some(count) = count {
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            tally.bytes.fetch_add(count as u64, Relaxed);
            client.receive(&bytes[..count], now_ms());
        }
        while let Some(event) = client.event() {
            if matches!(event, Event::Reached(..)) {
                tally.acknowledged.fetch_add(1, Relaxed);
            }
        }
    }
}

async fn mqtt(number: usize, address: SocketAddr, tally: &Tally) -> io::Result<()> {
    wait_for_turn(number).await;
    let begun = Instant::now();
    let mut line = client::connect(address, &name(number)).await?;
    let out = client::publish(&format!("dev/{}/t", name(number)), PAYLOAD, 1);
    let mut next = begun + Duration::from_secs(1);
    loop {
        smol::Timer::at(next).await;
        next += Duration::from_secs(1);
        line.write_all(&out).await?;
        let mut puback = [0; 4];
        line.read_exact(&mut puback).await?;
        tally.bytes.fetch_add((out.len() + 4) as u64, Relaxed);
        tally.acknowledged.fetch_add(1, Relaxed);
    }
}
