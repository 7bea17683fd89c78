//! Devices under load, as the demo has them, that say what tests can check.
//!
//! A message's value is `c<client>-<number>` and padding; numbers of a client grow by one. Called
//! by the crash and peer tests; [`check`] compares what devices know with what a log holds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::gateway::Stored;

use load_generator::{Connection, Field, Script};
pub use load_generator::{Id, Verdict, compare};

/// How devices behave.
#[derive(Clone)]
pub struct Plan {
    pub clients: u32,
    /// Unacknowledged messages per client.
    pub window: usize,
    /// Payload size; shorter than the identity means no padding.
    pub payload_bytes: usize,
    /// Messages per second of all clients; 0 = as fast as acks come.
    pub rate: u32,
    /// Ends by itself after so many messages per client; 0 = when stopped.
    pub messages_each: u32,
    /// MQTT topics per client; a message goes to `load/<client>/<number % topics>`.
    pub topics: u32,
    /// First number of each client, so that a second run continues the first.
    pub from: u32,
}

impl Default for Plan {
    fn default() -> Plan {
        let (clients, window, payload_bytes, topics) = (4, 16, 200, 1);
        Plan {
            clients,
            window,
            payload_bytes,
            rate: 0,
            messages_each: 0,
            topics,
            from: 0,
        }
    }
}

/// The devices' knowledge at the end.
#[derive(Debug, Default)]
pub struct Report {
    /// Acknowledged messages.
    pub acked: BTreeSet<Id>,
    /// Sent more than once, because the acknowledgement did not come.
    pub repeated: BTreeSet<Id>,
    /// (our port, packet id) of each sending.
    pub packets: BTreeMap<(u16, u16), Id>,
    /// Every message that went out.
    pub sent: BTreeMap<Id, Sendings>,
    /// The longest time between two acknowledgements of anybody.
    pub longest_gap: Duration,
}

impl Report {
    /// Compares a log with what the devices know.
    pub fn check(&self, log: &[Stored], payload_bytes: usize) -> Verdict {
        let acked = self.acked.iter().copied();
        check(log, acked, &self.repeated, payload_bytes)
    }
}

/// All sendings of one message.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sendings {
    pub times: u32,
    /// The gateways that may have it, a bit each.
    pub doors: u8,
}

/// Running devices.
pub struct Load {
    field: Arc<Field>,
    letters: Arc<Letters>,
    tasks: Vec<smol::Task<()>>,
    /// Ends the thread of the devices when it is dropped.
    _thread: smol::channel::Sender<()>,
}

/// Names and messages of a plan's devices.
struct Letters {
    plan: Plan,
    packets: Mutex<BTreeMap<(u16, u16), Id>>,
    sent: Mutex<BTreeMap<Id, Sendings>>,
}

impl Letters {
    /// By its number in the log: a second run continues the first.
    fn id(&self, (client, number): Id) -> Id {
        (client, number + self.plan.from)
    }
}

impl Script for Letters {
    fn name(&self, client: u32) -> String {
        format!("dev-{client}")
    }

    fn message(&self, id: Id) -> (String, Vec<u8>) {
        let (client, number) = self.id(id);
        let topic = format!("load/{client}/{}", number % self.plan.topics);
        let value = value(client, number, self.plan.payload_bytes);
        (topic, value.into_bytes())
    }

    fn handle_sent(&self, by: Connection, packet: u16, id: Id) {
        let id = self.id(id);
        self.packets.lock().unwrap().insert((by.port, packet), id);
        let mut sent = self.sent.lock().unwrap();
        let sent = sent.entry(id).or_default();
        sent.times += 1;
        sent.doors |= 1 << by.door;
    }
}

impl Load {
    /// Starts the devices.
    pub fn start(address: SocketAddr, plan: Plan) -> Load {
        Load::start_at(vec![address], plan)
    }

    /// Starts devices that know several gateways: a device whose connection ends tries the next.
    pub fn start_at(doors: Vec<SocketAddr>, plan: Plan) -> Load {
        Load::start_in(|| (), doors, plan)
    }

    /// The same on a thread that first calls `enter`.
    pub fn start_in(
        enter: impl FnOnce() + Send + 'static,
        doors: Vec<SocketAddr>,
        plan: Plan,
    ) -> Load {
        let interval = match plan.rate {
            0 => 0.0,
            rate => f64::from(plan.clients) / f64::from(rate),
        };
        let behaviour = load_generator::Plan {
            devices: plan.clients,
            window: plan.window,
            interval: Duration::from_secs_f64(interval),
            messages_each: (plan.messages_each > 0).then_some(plan.messages_each),
        };
        let letters = Arc::new(Letters {
            plan,
            packets: Mutex::default(),
            sent: Mutex::default(),
        });
        let field = Field::new(doors, behaviour, letters.clone());
        let executor = smol::Executor::new();
        let devices = field.devices().into_iter();
        let tasks = devices.map(|device| executor.spawn(device.run())).collect();
        let (thread, ended) = smol::channel::bounded::<()>(1);
        std::thread::spawn(move || {
            enter();
            let _ = smol::block_on(executor.run(ended.recv()));
        });
        Load {
            field,
            letters,
            tasks,
            _thread: thread,
        }
    }

    /// The gateway is at another address now.
    pub fn moved_to(&self, address: SocketAddr) {
        *self.field.doors.lock().unwrap() = vec![address];
    }

    /// How many messages were acknowledged so far.
    pub fn acked(&self) -> u64 {
        self.field.book().acked
    }

    /// From now on the first acknowledgement of a new message is awaited.
    pub fn await_first_ack(&self) {
        self.field.book().await_first_ack();
    }

    /// How long it took, once it came.
    pub fn first_ack_took(&self) -> Option<Duration> {
        self.field.book().first_ack_after
    }

    /// Lets devices publish nothing new, and waits until all they sent is acknowledged.
    pub fn wind_down(self, time: Duration) -> Report {
        self.field.stop();
        self.finish(time)
    }

    /// Waits until so many more were acknowledged.
    pub fn wait_for(&self, more: u64, time: Duration) {
        let goal = self.acked() + more;
        super::wait_until("acknowledgements", time, || self.acked() >= goal);
    }

    /// The same for each device.
    pub fn wait_for_each(&self, more: usize, time: Duration) {
        let acked = || -> Vec<usize> {
            let book = self.field.book();
            let devices = book.devices.iter();
            let acked = devices.map(|sent| sent.iter().filter(|one| one.acked).count());
            acked.collect()
        };
        let before = acked();
        super::eventually("acknowledgements for each device", time, || {
            let mut both = before.iter().zip(acked());
            both.all(|(before, now)| now >= before + more).then_some(())
        });
    }

    /// Waits for devices with a fixed number of messages.
    pub fn finish(self, time: Duration) -> Report {
        let all = || self.tasks.iter().all(smol::Task::is_finished);
        super::eventually("all messages acked", time, || all().then_some(()));
        self.stop()
    }

    /// Stops the devices where they are.
    pub fn stop(self) -> Report {
        for task in self.tasks {
            smol::block_on(task.cancel());
        }
        let book = self.field.book();
        let repeated = book.messages().filter(|(_, sent)| sent.times > 1);
        Report {
            acked: book.acked_ids().map(|id| self.letters.id(id)).collect(),
            repeated: repeated.map(|(id, _)| self.letters.id(id)).collect(),
            packets: std::mem::take(&mut self.letters.packets.lock().unwrap()),
            sent: std::mem::take(&mut self.letters.sent.lock().unwrap()),
            longest_gap: book.gap_max,
        }
    }
}

/// The value of a message.
pub fn value(client: u32, number: u32, bytes: usize) -> String {
    let mut text = format!("c{client}-{number} ");
    let mut state = u64::from(client) << 32 | u64::from(number);
    while text.len() < bytes {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        text.push(char::from(b'a' + (state >> 59) as u8 % 26));
    }
    text
}

/// The identity in a value.
pub fn identity(value: &str) -> Option<Id> {
    let (client, number) = value
        .split(' ')
        .next()?
        .strip_prefix('c')?
        .split_once('-')?;
    Some((client.parse().ok()?, number.parse().ok()?))
}

/// Turns a verdict into an assertion.
pub trait Insist {
    /// Fails unless nothing is wrong; `repeats` are never wrong.
    fn insist(&self, about: &str);
}

impl Insist for Verdict {
    fn insist(&self, about: &str) {
        let wrong = [&self.lost, &self.doubled, &self.disordered];
        let fine = wrong.iter().all(|ids| ids.is_empty()) && self.foreign == 0;
        assert!(fine, "{about}: {self:#?}");
    }
}

/// Compares a log with what devices know: `acked` must be there, `may_repeat` may be there twice.
pub fn check(
    log: &[Stored],
    acked: impl IntoIterator<Item = Id>,
    may_repeat: &BTreeSet<Id>,
    payload_bytes: usize,
) -> Verdict {
    let known = |record: &Stored| {
        let id = identity(&record.value);
        let id = id.filter(|id| record.value == value(id.0, id.1, payload_bytes));
        if id.is_none() {
            println!("sent by nobody: {:?}", record.value);
        }
        Some((id?, record.key.clone()))
    };
    let copies = |id| {
        if may_repeat.contains(&id) {
            u32::MAX
        } else {
            0
        }
    };
    let mut verdict = compare(log.iter().map(known), acked, copies);
    verdict.lost.truncate(10);
    verdict
}
