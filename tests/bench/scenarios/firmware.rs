//! A firmware of 4 MB for 50 slow devices, beside small messages: peak memory, and what arrives.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rustix::net::{self, AddressFamily, SocketType, sockopt};
use test_support::mqtt::{Client, Hello, Packet, decode, split_frame, subscribe};
use test_support::picture;
use test_support::process::Process;

use super::{fresh, megabytes};
use crate::Options;
use crate::peers::gateway::Setup;
use crate::peers::mosquitto;
use crate::table::Table;

const DEVICES: usize = 50;
const FIRMWARE_BYTES: usize = 4_000_000;
const SMALL_MESSAGES: usize = 100;
/// A device reads this much and then pauses, which makes 4 Mbit/s.
const READ_BYTES: usize = 25_000;
const PAUSE: Duration = Duration::from_millis(50);
/// The receive buffer of a device.
const WINDOW_BYTES: usize = 32_000;
/// A device gives up after this much silence.
const SILENCE: Duration = Duration::from_secs(45);

/// The memory budget is the automatic one of a machine with 512 MB.
const CONFIG: &str = "[mqtt]\npacket_bytes_max = 8_000_000\n[memory]\nbytes_max = '256MiB'\n";

/// What the devices get.
#[derive(Clone, Copy)]
enum Rollout {
    /// One message for all.
    Same,
    /// Another firmware for each device.
    Different,
}

/// `firmware`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("firmware");
    let setup = Setup {
        config: CONFIG,
        ..Setup::default()
    };
    for (rollout, what) in [(Rollout::Same, "one"), (Rollout::Different, "50 different")] {
        let (gateway, _folder) = fresh(options, "firmware", &setup)?;
        let name = format!("{what}, edge-broker");
        measure(&mut table, &name, gateway.address, &gateway.server, rollout)?;
        drop(gateway);
        if !options.alone {
            let peer = mosquitto::start(options)?;
            let name = format!("{what}, Mosquitto");
            measure(&mut table, &name, peer.address, &peer.server, rollout)?;
        }
    }
    Ok(table)
}

fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    server: &Process,
    rollout: Rollout,
) -> io::Result<()> {
    let mut devices = Vec::new();
    for number in 0..DEVICES {
        let socket = connect(address, number)?;
        devices.push(std::thread::spawn(move || download(socket)));
    }
    let begun = Instant::now();
    let mut sender = Client::connect(address, &Hello::v3("server"));
    match rollout {
        Rollout::Same => _ = sender.publish_acked("firmware/all", &picture(FIRMWARE_BYTES)),
        Rollout::Different => {
            for number in 0..DEVICES {
                let firmware = picture(FIRMWARE_BYTES + number);
                sender.publish_acked(&format!("firmware/{number}"), &firmware);
            }
        }
    }
    for _ in 0..SMALL_MESSAGES {
        sender.publish("door", b"open", 0, false);
        std::thread::sleep(PAUSE);
    }
    let received = Vec::from_iter(devices.into_iter().map(|it| it.join().unwrap()));
    let firmwares = received.iter().filter(|it| it.has_firmware).count();
    let small: usize = received.iter().map(|it| it.small_messages).sum();
    let text = format!(
        "{firmwares} of {DEVICES} firmwares and {small} of {} small messages in {:.0} s",
        DEVICES * SMALL_MESSAGES,
        begun.elapsed().as_secs_f64()
    );
    let peak = megabytes(server.peak_bytes());
    table.row(format!("peak resident, {name}"), peak, "MB", text);
    Ok(())
}

/// Connects a device, and waits until it has subscribed.
fn connect(address: SocketAddr, number: usize) -> io::Result<TcpStream> {
    let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
    // With the usual window, the kernel would hold most of the firmware in the server's place.
    sockopt::set_socket_recv_buffer_size(&socket, WINDOW_BYTES)?;
    net::connect(&socket, &address)?;
    let mut socket = TcpStream::from(socket);
    socket.set_read_timeout(Some(SILENCE))?;
    let hello = Hello {
        keep_alive_s: 0,
        ..Hello::v3(&format!("device-{number}"))
    };
    let own = format!("firmware/{number}");
    socket.write_all(&hello.packet())?;
    socket.write_all(&subscribe(
        4,
        1,
        &[("firmware/all", 1), (&own, 1), ("door", 0)],
    ))?;
    // The CONNACK has four bytes, and the SUBACK seven.
    socket.read_exact(&mut [0; 11])?;
    Ok(socket)
}

#[derive(Default)]
struct Received {
    has_firmware: bool,
    small_messages: usize,
}

/// Reads slowly until everything has arrived, or the connection ends or stays silent.
fn download(mut socket: TcpStream) -> Received {
    let mut received = Received::default();
    let mut bytes = Vec::new();
    let mut piece = vec![0; READ_BYTES];
    while (!received.has_firmware || received.small_messages < SMALL_MESSAGES)
        && let Ok(count @ 1..) = socket.read(&mut piece)
    {
        bytes.extend_from_slice(&piece[..count]);
        while let Some((first, body, rest)) = split_frame(&bytes) {
            match decode(4, first, body) {
                Packet::Publish { qos: 0, .. } => received.small_messages += 1,
                Packet::Publish { id, .. } => {
                    let [high, low] = id.to_be_bytes();
                    received.has_firmware = socket.write_all(&[0x40, 2, high, low]).is_ok();
                }
                _ => {}
            }
            bytes = rest.to_vec();
        }
        std::thread::sleep(PAUSE);
    }
    received
}
