//! Drives the I/O of an MQTT uplink. One task feeds bytes and events to the `Session` state machine
//! and executes its outputs.
//!
//! Dialling, reading the log and storing messages run as separate tasks, which report back with an
//! [`Event`]. Only a few of these run at a time, except for writes of dead letters.

mod age;
mod bridge;
mod freshness;
mod intake;
mod reader;
mod resender;
mod socket;

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::Duration;

use base::{background, lock, within};
use bytes::Bytes;
use edge_site::{Awaiting, CursorWatch, Held, PartitionPlan, Priority, TopicPartition};
use mqtt_door::Moment;
use smol::future::FutureExt;
use smol::{Task, Timer};
use uplink::{Client, ConnectError, Dialed, Ms, dead_letter, leadership};

pub use self::bridge::Bridge;
use self::resender::SessionResender;
use self::socket::Socket;
use crate::session::{Checkpoint, LocalTopic, Output, Read, ReadRequest, RetainedPage, Session};
use crate::settings::Login;

/// How long progress is batched before it is passed to the cursor.
const PROGRESS_MS: Ms = 20;
/// While a ping is unanswered, how often the socket is polled to see whether it is still sending.
const POLL_MS: Ms = 1000;
/// The longest wait for outstanding acknowledgements after a stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a task.
enum Event {
    Dialed(Result<(Dialed, Login), ConnectError>),
    Read(ReadRequest, Result<Read, String>),
    Retained(u64, Option<RetainedPage>),
    /// The result of writing dead letters.
    Letters(TopicPartition, Result<(), String>),
    Stored,
    /// The session was changed from outside.
    Wake,
}

/// Runs the uplink whenever this gateway leads, until it is stopped.
async fn run(bridge: Arc<Bridge>) {
    loop {
        // The leader's link is not known here, and is taken to be up.
        let awaiting = bridge.await_early_commits();
        let Some(committed) = bridge.shell.next_term().await else {
            return;
        };
        drop(awaiting);
        let plan = committed.plans.get(&PartitionPlan::OF_CURSOR);
        let checkpoint = plan.map(|plan| Checkpoint::decode(&plan.bytes));
        let driver = Driver::new(bridge.clone(), checkpoint.unwrap_or_default());
        driver.lead().await;
    }
}

/// The driver's state for one term of leadership.
struct Driver {
    bridge: Arc<Bridge>,
    watch: CursorWatch,
    socket: Option<Socket>,
    /// The task that writes the last bytes of the previous socket.
    closing: Option<Task<()>>,
    tasks: Vec<Task<()>>,
    /// The moment as of which retained messages are read. They are older than every message that
    /// follows the backlog.
    moment: Moment,
    /// When the batched progress is due to be recorded.
    progress_at: Option<Ms>,
    /// The timer, and the deadline that it is set to.
    timer: (Ms, Timer),
    /// The session's charge against the memory budget.
    held: Held,
    /// Set while the session is connected.
    awaiting: Option<Awaiting>,
}

impl Driver {
    fn new(bridge: Arc<Bridge>, checkpoint: Checkpoint) -> Driver {
        let (local, now) = (&bridge.local, bridge.now());
        let (settings, bytes_max) = (
            bridge.settings.clone(),
            local.config().mqtt.packet_bytes_max,
        );
        // The tasks of an earlier term may have left results behind.
        while bridge.events.1.try_recv().is_ok() {}
        if let Some(ages) = &bridge.ages {
            ages.begin_term();
        }
        *lock(&bridge.session) = Some(Session::new(
            settings,
            checkpoint,
            bytes_max,
            fastrand::u64(..),
            now,
        ));
        Driver {
            watch: bridge.shell.cursor.watch(),
            socket: None,
            closing: None,
            tasks: Vec::new(),
            moment: Moment::default(),
            progress_at: None,
            timer: (Ms::MAX, Timer::never()),
            held: Held::of(local.site().memory().forwarder()),
            awaiting: None,
            bridge,
        }
    }

    /// Runs the session until the uplink is stopped, or until another gateway leads.
    async fn lead(mut self) {
        let bridge = self.bridge.clone();
        let lost = leadership::lost(bridge.local.site());
        lost.or(bridge.shell.stopping.given()).or(self.work()).await;
        if bridge.local.site().lead().is_here {
            bridge.with_session(|session, now| session.handle_stop(now));
            within(STOP_TIMEOUT, self.work()).await;
        } else {
            let name = bridge.settings.label.name();
            log::info!("uplink {name}: another gateway leads the site and runs it from now on");
            *lock(&bridge.session) = None;
        }
        self.record();
        self.socket = None;
        for task in std::mem::take(&mut self.tasks) {
            task.cancel().await;
        }
        if let Some(closing) = self.closing.take() {
            closing.await;
        }
    }

    /// Runs the session until it has stopped. Cancel-safe.
    async fn work(&mut self) {
        while let Some(deadline) = self.step() {
            if let Some(event) = self.wait(deadline).await {
                self.handle(event);
            }
            smol::future::yield_now().await;
        }
    }

    /// Feeds events to the session and executes its outputs. Returns the time of the next step, or
    /// `None` once the session has stopped.
    fn step(&mut self) -> Option<Ms> {
        let bridge = self.bridge.clone();
        while let Ok(event) = bridge.events.1.try_recv() {
            self.handle(event);
        }
        let (outputs, deadline) = bridge.with_session(|session, now| {
            self.scan(session, now);
            let is_polling = self
                .socket
                .as_mut()
                .is_some_and(|socket| socket.poll_progress(session, now));
            let outputs = session.poll_outputs(now);
            self.held.set(session.held_bytes());
            if session.is_connected() != self.awaiting.is_some() {
                self.awaiting = session.is_connected().then(|| bridge.await_early_commits());
            }
            let deadline = session.deadline(now).unwrap_or(Ms::MAX);
            let poll_at = if is_polling { now + POLL_MS } else { Ms::MAX };
            (
                outputs,
                (!session.is_stopped()).then_some(deadline.min(poll_at)),
            )
        })?;
        outputs.into_iter().for_each(|output| self.execute(output));
        if self.record_at() <= bridge.now() {
            self.record();
        }
        Some(deadline?.min(self.record_at()))
    }

    /// Waits until there is something to do. Cancel-safe.
    async fn wait(&mut self, deadline: Ms) -> Option<Event> {
        let (bridge, (timer_at, timer)) = (&self.bridge, &mut self.timer);
        // A timer that fires early costs one step. Setting it for each step would cost more.
        if deadline < *timer_at {
            *timer_at = deadline;
            timer.set_at(bridge.shell.started + Duration::from_millis(deadline));
        }
        let timer_fired = async {
            (&mut *timer).await;
            *timer_at = Ms::MAX;
        };
        let socket_ready = async {
            let Some(socket) = &mut self.socket else {
                return pending().await;
            };
            poll_fn(|cx| {
                let polled = bridge.with_session(|session, now| socket.poll(cx, session, now));
                polled.unwrap_or(std::task::Poll::Pending)
            })
            .await;
        };
        let woken = async {
            socket_ready.or(self.watch.changed()).or(timer_fired).await;
            None
        };
        woken.or(async { bridge.events.1.recv().await.ok() }).await
    }

    /// Passes changes of topics and partition offsets to the session.
    fn scan(&mut self, session: &mut Session, now: Ms) {
        let changes = self.watch.take();
        if let Some(ages) = &self.bridge.ages {
            if changes.topics.is_some() {
                ages.handle_topics(self.bridge.local.site());
            }
            for (tp, marks) in &changes.partitions {
                ages.handle_end(*tp, marks.committed_end, now);
            }
        }
        if let Some(table) = changes.topics {
            let forwarded = table
                .iter()
                .filter(|topic| self.bridge.shell.cursor.takes(topic));
            let local = forwarded.map(|topic| LocalTopic {
                id: topic.id,
                name: topic.name.to_string(),
                is_high_priority: topic.config.priority == Priority::High,
            });
            session.handle_topics(local.collect());
        }
        for (tp, watermarks) in changes.partitions {
            if session.handle_marks(tp, &watermarks) {
                self.moment = self.bridge.local.now();
            }
        }
    }

    fn handle(&mut self, event: Event) {
        self.bridge.with_session(|session, now| match event {
            Event::Dialed(Ok((dialed, login))) => {
                self.moment = self.bridge.local.now();
                self.socket = Some(Socket::new(dialed));
                session.handle_dialed(Ok(login), now);
            }
            Event::Dialed(Err(error)) => session.handle_dialed(Err(error), now),
            Event::Read(request, read) => session.handle_read(&request, read, now),
            Event::Retained(number, page) => session.handle_retained(number, page, now),
            Event::Letters(tp, written) => session.handle_dead_letters(tp, written, now),
            Event::Stored => session.handle_stored(now),
            Event::Wake => {}
        });
    }

    fn execute(&mut self, output: Output) {
        let (bridge, moment) = (self.bridge.clone(), self.moment);
        match output {
            Output::Dial(address) => self.spawn(async move {
                Event::Dialed(bridge.endpoints[address].dial(&bridge.settings).await)
            }),
            Output::Close(last) => self.close(last),
            Output::Read(request) => self.spawn(async move {
                let read = reader::read(bridge, request.clone()).await;
                Event::Read(request, read)
            }),
            Output::ReadRetained { number, after } => self.spawn(async move {
                Event::Retained(number, reader::read_retained(&bridge, moment, after).await)
            }),
            Output::Letters(tp, letters) => self.spawn(write_letters(bridge, tp, letters)),
            Output::Store(messages) => self.spawn(async move {
                intake::store(&bridge, messages).await;
                Event::Stored
            }),
            Output::Progress(progress) => {
                lock(&bridge.progress).extend(progress);
                self.progress_at.get_or_insert(bridge.now() + PROGRESS_MS);
            }
            Output::Dropped(cause, topic, count) => {
                bridge.shell.cursor.count_dropped(cause, topic, count)
            }
            Output::Checkpoint(checkpoint) => bridge.store_checkpoint(&checkpoint),
        }
    }

    fn close(&mut self, last_bytes: Bytes) {
        let socket = self.socket.take().filter(|_| !last_bytes.is_empty());
        self.closing = socket.map(|socket| background::spawn(socket.close(last_bytes)));
    }

    fn spawn(&mut self, work: impl Future<Output = Event> + Send + 'static) {
        self.tasks.retain(|task| !task.is_finished());
        let bridge = self.bridge.clone();
        self.tasks.push(background::spawn(async move {
            let report = async { drop(bridge.events.0.send(work.await).await) };
            bridge.shell.guard.run("MQTT uplink's task", report).await;
        }));
    }

    fn record_at(&self) -> Ms {
        self.progress_at.unwrap_or(self.bridge.shell.link_due_at())
    }

    /// Records the progress and the link's traffic count in the cursor.
    fn record(&mut self) {
        self.bridge.record_progress();
        self.bridge.shell.record_link();
        self.progress_at = None;
    }
}

async fn write_letters(
    bridge: Arc<Bridge>,
    tp: TopicPartition,
    letters: Vec<(i64, String)>,
) -> Event {
    let _guard = bridge.dead_letter_lock.lock().await;
    let written = dead_letter::write(&bridge.shell, tp, &letters).await;
    if let (Ok(()), Some((offset, reason))) = (&written, letters.last()) {
        let topics = bridge.shell.site.topics();
        let topic = topics.by_id(tp.topic).map_or("", |topic| &topic.name);
        let position = format!("{topic}[{}]@{offset}", tp.partition);
        bridge.warn("letter", || {
            format!("{position} is now a dead letter: {reason}")
        });
    }
    Event::Letters(tp, written)
}
