//! A gateway under attack: it has 128 MB, and an honest client uses it all the time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kafka_wire::protocol::ErrorCode;
use kafka_wire::{Bytes, Compression};

use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::Client;
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::{batch_of, batches, fetching, record};
use test_support::{proved, raise_file_limit};

const MEMORY_BYTES_MAX: u64 = 128_000_000;

/// The gateway has the topic `t` for the attacker.
pub struct Target {
    gateway: Gateway,
    is_over: Arc<AtomicBool>,
    /// Gives its longest round.
    honest: JoinHandle<Duration>,
}

impl Target {
    pub fn start() -> Target {
        raise_file_limit();
        let gateway = limited(Setup::fresh()).start();
        let address = gateway.kafka_address();
        let mut client = Client::connect(address);
        client.create("t", 1, &[("max.message.bytes", "8000000")]);
        client.create("honest", 1, &[]);
        let member = client.join_alone("honest", &Bytes::new());
        let is_over = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&is_over);
        let honest = std::thread::spawn(move || be_honest(address, &member, &told));
        Target {
            gateway,
            is_over,
            honest,
        }
    }

    pub fn client(&self) -> Client {
        self.gateway.kafka()
    }

    /// Runs `attack` on so many threads at once; each gets its number.
    pub fn at_once(&self, threads: usize, attack: impl Fn(usize) + Sync) {
        std::thread::scope(|scope| {
            for number in 0..threads {
                let attack = &attack;
                scope.spawn(move || attack(number));
            }
        });
    }

    /// The honest client was served meanwhile and is once more now; the memory was enough.
    pub fn survived(mut self, attack: &str) {
        self.is_over.store(true, Ordering::Relaxed);
        let longest = self.honest.join();
        assert!(self.gateway.is_running(), "{attack} ended the gateway");
        self.gateway.assert_no_panic();
        let longest = longest.expect("the honest client is served");
        let peak = self.gateway.peak_bytes();
        assert!(
            is_emulated() || peak < MEMORY_BYTES_MAX,
            "{attack}: {peak} bytes"
        );
        let (mb, ms) = (peak / 1_000_000, longest.as_millis());
        proved!("Kafka door, {attack}: {mb} MB at most, others waited {ms} ms");
    }
}

/// Connects, produces 100 KB, reads it and commits, again and again.
fn be_honest(address: SocketAddr, member: &Member, is_over: &AtomicBool) -> Duration {
    let batch = batch_of(Compression::None, &[record(vec![7; 100_000])]);
    let mut longest = Duration::ZERO;
    for offset in 0.. {
        let (is_last, begun) = (is_over.load(Ordering::Relaxed), Instant::now());
        let mut client = Client::connect(address);
        assert_eq!(client.produce("honest", &batch), Ok(offset));
        let fetch = fetching("honest", offset).with_max_wait_ms(9000);
        assert_eq!(batches(&client.fetched(&fetch)).len(), 1);
        assert_eq!(client.heartbeat(member), ErrorCode::NONE);
        assert_eq!(
            client.commit(&member.committing("honest", offset, "")),
            ErrorCode::NONE
        );
        longest = longest.max(begun.elapsed());
        if is_last {
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    longest
}

/// An allocation above the limit fails and ends the process. The limit also counts memory that is
/// reserved and never touched, so it is stricter than that of a control group.
fn limited(setup: Setup) -> Setup {
    if is_emulated() {
        return setup;
    }
    setup.memory_limit(MEMORY_BYTES_MAX)
}

/// An emulator's own memory would count, too.
fn is_emulated() -> bool {
    std::env::var_os("EDGE_BROKER_PROGRAM").is_some()
}
