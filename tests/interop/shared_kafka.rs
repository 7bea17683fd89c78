//! One Kafka for all tests that neither stop nor configure it, because each start takes seconds.

use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use crate::forwarding::versions;
use test_support::kafka::Kafka;
use test_support::raw_kafka::{Client, topics::deleting};
use test_support::{scratch, wait_until};

/// Waits until no other test has the Kafka, and gives it without topics.
pub fn shared_kafka() -> MutexGuard<'static, Kafka> {
    static KAFKA: LazyLock<Mutex<Kafka>> = LazyLock::new(|| Mutex::new(start()));
    let kafka = KAFKA.lock().unwrap_or_else(PoisonError::into_inner);
    let mut client = Client::connect(kafka.door);
    wait_until("Kafka has no topics", Duration::from_secs(60), || {
        let mut topics = kafka.topics();
        topics.retain(|name| !name.starts_with("__"));
        for name in &topics {
            client.ask(5, &deleting(name));
        }
        topics.is_empty()
    });
    kafka
}

/// A static is never dropped. So a shell cleans up when its input closes with this process.
fn start() -> Kafka {
    static CLEANER: OnceLock<Child> = OnceLock::new();
    let dir = scratch().keep();
    let kafka = Kafka::start(&dir, &versions()[0]);
    let mut shell = Command::new("sh");
    shell.args([
        "-c",
        r#"trap '' INT TERM; read _; kill -9 "$0"; rm -rf "$1""#,
    ]);
    shell.arg(kafka.pid().to_string()).arg(dir);
    CLEANER.get_or_init(|| shell.stdin(Stdio::piped()).spawn().unwrap());
    kafka
}
