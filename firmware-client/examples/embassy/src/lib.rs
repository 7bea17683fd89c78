//! An example device for embassy, with one task that publishes over TCP and handles commands.
//!
//! Spawn `device` with the stack of your network driver and 8 bytes of your random generator.

#![no_std]

use core::pin::pin;

use embassy_net::tcp::TcpSocket;
use embassy_net::{IpAddress, Stack};
use embassy_time::{Duration, Instant, Timer, with_deadline};
use firmware_client::client::Topic;
use firmware_client::{Client, Device, Level};

/// Paste what `edge-broker device add press-7` prints.
const KEY: [u8; 16] = [7; 16];
const GATEWAY: (IpAddress, u16) = (IpAddress::v4(192, 168, 1, 10), 7883);
const MEASURE_MS: u64 = 1000;
/// Without a timeout, a socket waits for ever for a gateway that has lost its power. It has to be
/// longer than the client's keep-alive of 30 s.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(45);

/// Runs the device for ever. It reconnects if the connection breaks, and keeps measuring in the
/// meantime.
pub async fn device(stack: Stack<'_>, random: [u8; 8]) {
    let device = Device {
        name: "press-7",
        key: KEY,
    };
    let mut client = Client::new(device, random);
    let Ok(temperature) = client.topic("dev/press-7/temperature") else {
        return;
    };
    let Ok(()) = client.subscribe("dev/press-7/valve") else {
        return;
    };
    let mut sensor = Sensor {
        client,
        temperature,
        measure_at: now_ms(),
    };

    let (mut incoming, mut outgoing) = ([0; 512], [0; 512]);
    let [mut jitter, ..] = random;
    loop {
        let mut socket = TcpSocket::new(stack, &mut incoming, &mut outgoing);
        socket.set_timeout(Some(SOCKET_TIMEOUT));
        if sensor.measure_during(socket.connect(GATEWAY)).await.is_ok() {
            sensor.client.connect(now_ms());
            while sensor.turn(&mut socket).await {}
        }
        // 1 to 9 s, so that not all devices come back at once after a power cut.
        jitter = jitter.wrapping_mul(5).wrapping_add(1);
        let pause = Timer::after_millis(1000 + u64::from(jitter) * 32);
        sensor.measure_during(pause).await;
    }
}

struct Sensor {
    client: Client<'static>,
    temperature: Topic,
    measure_at: u64,
}

impl Sensor {
    /// Publishes a measurement if one is due.
    fn measure(&mut self) {
        let (topic, now) = (self.temperature, now_ms());
        if now >= self.measure_at {
            self.measure_at = now + MEASURE_MS;
            // If the outbox is full, this measurement is left out.
            let _ = self.client.publish(topic, b"", b"21.5", Level::Disk, now);
        }
    }

    /// Waits for `work`, and keeps queueing measurements in the meantime.
    async fn measure_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.measure();
            let deadline = Instant::from_millis(self.measure_at);
            if let Ok(output) = with_deadline(deadline, work.as_mut()).await {
                return output;
            }
        }
    }

    /// Measures, and then waits for incoming bytes or the next deadline. Returns false if the
    /// connection has broken.
    async fn turn(&mut self, socket: &mut TcpSocket<'_>) -> bool {
        self.measure();
        let wakeup = self.client.next_wakeup(now_ms()).unwrap_or(u64::MAX);
        let timer = Timer::at(Instant::from_millis(wakeup.min(self.measure_at)));
        let driven = self.client.drive_async(socket, now_ms, timer).await;
        if let Some(_command) = self.client.command() {
            // Carry it out here.
            self.client.command_done();
        }
        driven.is_ok()
    }
}

fn now_ms() -> u64 {
    Instant::now().as_millis()
}
