//! A running Kafka uplink: the state that its tasks share, and what the gateway can ask of it.

use std::sync::{Arc, Mutex, MutexGuard};

use base::background::BoxFuture;
use edge_site::{Cursor, CursorKind, Site, Topic, TopicConfig};
use routes::RoutesNow;
use smol::channel::{Sender, bounded};
use uplink::{Client, Ms, Shell, UplinkStatus, clock::ServerClock, resend::Resender};

use super::resend::KafkaResender;
use super::{drive, perhaps_twice::DuplicateCount, settings};
use crate::packing::Withheld;
use crate::{config::CentralConfig, connection::Dialer, event::Event, forwarder::Forwarder};

/// The capacity of the event queue to the main loop. Senders wait while it is full.
const EVENTS_MAX: usize = 256;

/// Gives the size to which the gateway raises a topic's `max.message.bytes` for a large message.
type GrownLimit = Box<dyn Fn(&TopicConfig) -> u32 + Send + Sync>;

/// The parts of the gateway that a Kafka uplink works with.
pub struct Context {
    /// The log.
    pub site: Site,
    /// The uplink's position in the log.
    pub cursor: Cursor,
    /// Records and commands wait until this clock has been compared with central's.
    pub clock: Arc<ServerClock>,
    /// Topics are created at central for the size that this gives.
    pub grown_limit: GrownLimit,
    /// The routes, by which copies of MQTT messages are withheld.
    pub routes: RoutesNow,
}

/// A running Kafka uplink.
pub struct CloudSync {
    pub(crate) shell: Arc<Shell>,
    pub(crate) config: CentralConfig,
    pub(crate) dialer: Dialer,
    pub(crate) clock: Arc<ServerClock>,
    pub(crate) grown_limit: GrownLimit,
    routes: RoutesNow,
    pub(crate) events: Sender<Event>,
    core: Mutex<Forwarder>,
    /// The count of records that may have reached central twice.
    pub(super) perhaps_twice: Mutex<DuplicateCount>,
}

impl CloudSync {
    /// Starts forwarding. An unreachable cluster shows in the status, and is tried again.
    pub fn start(config: CentralConfig, context: Context) -> Arc<CloudSync> {
        let gb_max = config.link_gb_per_month_max;
        let shell = Shell::new(context.site, context.cursor, CursorKind::Kafka, gb_max);
        let core = Forwarder::new(settings(&shell.label, &config), fastrand::u64(..), 0);
        let (events, inbox) = bounded(EVENTS_MAX);
        let shared = Arc::new(CloudSync {
            dialer: Dialer::new(shell.label.clone(), &config, shell.meter.clone()),
            shell,
            config,
            clock: context.clock,
            grown_limit: context.grown_limit,
            routes: context.routes,
            events,
            core: Mutex::new(core),
            perhaps_twice: Mutex::default(),
        });
        shared.shell.spawn(drive(shared.clone(), inbox));
        shared
    }

    pub(super) fn withheld(&self, topic: &Topic) -> Withheld {
        Withheld {
            routes: (self.routes)(),
            topic: topic.name.clone(),
        }
    }

    pub(super) fn now(&self) -> Ms {
        self.shell.now()
    }

    pub(super) fn core(&self) -> MutexGuard<'_, Forwarder> {
        base::lock(&self.core)
    }

    pub(super) fn wake(&self) {
        // If the queue is full, the loop is awake already.
        drop(self.events.try_send(Event::Wake));
    }

    /// Changes the core from outside the main loop. The time is read under the core's lock.
    fn command<T>(&self, act: impl FnOnce(&mut Forwarder, Ms) -> T) -> T {
        let result = act(&mut self.core(), self.now());
        self.wake();
        result
    }
}

impl Client for CloudSync {
    fn shell(&self) -> &Shell {
        &self.shell
    }

    fn status(&self) -> UplinkStatus {
        // The time is read after locking the core, so that none of its timestamps is later.
        let mut status = self.core().status(self.now());
        let counted = base::lock(&self.perhaps_twice);
        status.perhaps_twice = counted.records;
        (status.alarms).extend(counted.alarm(&self.shell.label, self.now()));
        self.shell.complete(status)
    }

    fn retry(&self, topic: &str) -> bool {
        self.command(|core, now| core.handle_retry(topic, now))
    }

    fn retry_denied(&self) {
        self.command(Forwarder::retry_denied);
    }

    fn resume(&self) {
        self.command(Forwarder::handle_resume);
    }

    fn skip(&self, topic: &str, partition: u32, end: i64) {
        self.command(|core, now| core.handle_skip(topic, partition, end, now));
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        for (tp, marks) in self.shell.cursor.watch().take().partitions {
            self.core().handle_flush(tp, marks.stable_end);
        }
        self.wake();
        Box::pin(std::future::ready(Ok(())))
    }

    fn resender(self: Arc<Self>) -> Box<dyn Resender> {
        Box::new(KafkaResender::new(self))
    }
}
