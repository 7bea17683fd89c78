//! Drives the I/O of an MQTT uplink. One task feeds bytes and events to the `Session` state machine
//! and executes its outputs.
//!
//! Dialling, reading the log and storing messages run as separate tasks, which report back with an
//! [`Event`]. Only a few of these run at a time, except for writes of dead letters.

mod age;
mod freshness;
mod intake;
mod reader;
mod resender;
mod shared;
mod socket;

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use door::{background, lock, wall_ms, within};
use edge_site::{CursorWatch, Held, PartitionPlan, PlanError, Priority, TopicPartition};
use mqtt_door::Moment;
use smol::future::FutureExt;
use smol::{Task, Timer};
use uplink::{ConnectError, Dialed, Ms, dead_letter, leadership};

pub(super) use self::resender::SessionResender;
pub(super) use self::shared::Shared;
use self::socket::Socket;
use crate::session::{Checkpoint, LocalTopic, Output, Read, ReadRequest, RetainedPage, Session};
use crate::settings::Login;

/// How long progress is batched before it is passed to the cursor.
const PROGRESS_MS: Ms = 20;
/// How often the traffic count of an idle link is recorded. So few bytes do not justify more
/// frequent commits.
const LINK_MS: Ms = 600_000;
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
pub(super) async fn run(shared: Arc<Shared>) {
    let terms = async {
        loop {
            let stopped = async {
                shared.stopping.given().await;
                None
            };
            let Some(checkpoint) = stopped.or(async { Some(take_over(&shared).await) }).await
            else {
                return;
            };
            Driver::new(shared.clone(), checkpoint).lead().await;
        }
    };
    shared.guard.run("MQTT uplink", terms).await;
    shared.stopped.give();
}

/// Waits until this gateway leads and has applied the earlier leaders' progress. Returns the stored
/// checkpoint.
async fn take_over(shared: &Shared) -> Checkpoint {
    loop {
        leadership::gained(shared.local.site()).await;
        shared.cursor.ready().await;
        match shared.cursor.plans().await {
            Ok(committed) => {
                let plan = committed.plans.get(&PartitionPlan::OF_CURSOR);
                return plan
                    .map(|plan| Checkpoint::decode(&plan.bytes))
                    .unwrap_or_default();
            }
            Err(PlanError::OtherTerm | PlanError::Stopping) => {
                _ = Timer::after(Duration::from_millis(100)).await
            }
            Err(_) => return Checkpoint::default(),
        }
    }
}

/// The driver's state for one term of leadership.
struct Driver {
    shared: Arc<Shared>,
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
    /// When the link's traffic count is due to be recorded.
    link_at: Ms,
    /// The timer, and the deadline that it is set to.
    timer: (Ms, Timer),
    /// The session's charge against the memory budget.
    held: Held,
}

impl Driver {
    fn new(shared: Arc<Shared>, checkpoint: Checkpoint) -> Driver {
        let (local, now) = (&shared.local, shared.now());
        let (settings, bytes_max) = (
            shared.settings.clone(),
            local.config().mqtt.packet_bytes_max,
        );
        // The tasks of an earlier term may have left results behind.
        while shared.events.1.try_recv().is_ok() {}
        shared.meter.resume(shared.cursor.link());
        if let Some(ages) = &shared.ages {
            ages.begin_term();
        }
        *lock(&shared.session) = Some(Session::new(
            settings,
            checkpoint,
            bytes_max,
            fastrand::u64(..),
            now,
        ));
        Driver {
            watch: shared.cursor.watch(),
            socket: None,
            closing: None,
            tasks: Vec::new(),
            moment: Moment::default(),
            progress_at: None,
            link_at: now + LINK_MS,
            timer: (Ms::MAX, Timer::never()),
            held: Held::of(local.site().memory().forwarder()),
            shared,
        }
    }

    /// Runs the session until the uplink is stopped, or until another gateway leads.
    async fn lead(mut self) {
        let shared = self.shared.clone();
        let lost = leadership::lost(shared.local.site());
        lost.or(shared.stopping.given()).or(self.work()).await;
        if shared.local.site().lead().is_here {
            shared.with_session(|session, now| session.handle_stop(now));
            within(STOP_TIMEOUT, self.work()).await;
        } else {
            let name = shared.settings.label.name();
            log::info!("uplink {name}: another gateway leads the site and runs it from now on");
            *lock(&shared.session) = None;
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
        let shared = self.shared.clone();
        while let Ok(event) = shared.events.1.try_recv() {
            self.handle(event);
        }
        let (outputs, deadline) = shared.with_session(|session, now| {
            self.scan(session, now);
            let is_polling = self
                .socket
                .as_mut()
                .is_some_and(|socket| socket.poll_progress(session, now));
            let outputs = session.poll_outputs(now);
            self.held.set(session.held_bytes());
            let deadline = session.deadline(now).unwrap_or(Ms::MAX);
            let poll_at = if is_polling { now + POLL_MS } else { Ms::MAX };
            (
                outputs,
                (!session.is_stopped()).then_some(deadline.min(poll_at)),
            )
        })?;
        outputs.into_iter().for_each(|output| self.execute(output));
        if self.record_at() <= shared.now() {
            self.record();
        }
        Some(deadline?.min(self.record_at()))
    }

    /// Waits until there is something to do. Cancel-safe.
    async fn wait(&mut self, deadline: Ms) -> Option<Event> {
        let (shared, (timer_at, timer)) = (&self.shared, &mut self.timer);
        // A timer that fires early costs one step. Setting it for each step would cost more.
        if deadline < *timer_at {
            *timer_at = deadline;
            timer.set_at(shared.started + Duration::from_millis(deadline));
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
                let polled = shared.with_session(|session, now| socket.poll(cx, session, now));
                polled.unwrap_or(std::task::Poll::Pending)
            })
            .await;
        };
        let woken = async {
            socket_ready.or(self.watch.changed()).or(timer_fired).await;
            None
        };
        woken.or(async { shared.events.1.recv().await.ok() }).await
    }

    /// Passes changes of topics and partition offsets to the session.
    fn scan(&mut self, session: &mut Session, now: Ms) {
        let changes = self.watch.take();
        if let Some(ages) = &self.shared.ages {
            if changes.topics.is_some() {
                ages.handle_topics(self.shared.local.site());
            }
            for (tp, marks) in &changes.partitions {
                ages.handle_end(*tp, marks.committed_end, now);
            }
        }
        if let Some(table) = changes.topics {
            let forwarded = table.iter().filter(|topic| self.shared.cursor.takes(topic));
            let local = forwarded.map(|topic| LocalTopic {
                id: topic.id,
                name: topic.name.to_string(),
                is_high_priority: topic.config.priority == Priority::High,
            });
            session.handle_topics(local.collect());
        }
        for (tp, watermarks) in changes.partitions {
            if session.handle_marks(tp, &watermarks) {
                self.moment = self.shared.local.now();
            }
        }
    }

    fn handle(&mut self, event: Event) {
        self.shared.with_session(|session, now| match event {
            Event::Dialed(Ok((dialed, login))) => {
                self.moment = self.shared.local.now();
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
        let (shared, moment) = (self.shared.clone(), self.moment);
        match output {
            Output::Dial(address) => self.spawn(async move {
                Event::Dialed(shared.endpoints[address].dial(&shared.settings).await)
            }),
            Output::Close(last) => self.close(last),
            Output::Read(request) => self.spawn(async move {
                let read = reader::read(shared, request.clone()).await;
                Event::Read(request, read)
            }),
            Output::ReadRetained { number, after } => self.spawn(async move {
                Event::Retained(number, reader::read_retained(&shared, moment, after).await)
            }),
            Output::Letters(tp, letters) => self.spawn(write_letters(shared, tp, letters)),
            Output::Store(messages) => self.spawn(async move {
                intake::store(&shared, messages).await;
                Event::Stored
            }),
            Output::Progress(progress) => {
                lock(&shared.progress).extend(progress);
                self.progress_at.get_or_insert(shared.now() + PROGRESS_MS);
            }
            Output::Dropped(cause, topic, count) => {
                shared.cursor.count_dropped(cause, topic, count)
            }
            Output::Checkpoint(checkpoint) => shared.store_checkpoint(&checkpoint),
        }
    }

    fn close(&mut self, last_bytes: Bytes) {
        let socket = self.socket.take().filter(|_| !last_bytes.is_empty());
        self.closing = socket.map(|socket| background::spawn(socket.close(last_bytes)));
    }

    fn spawn(&mut self, work: impl Future<Output = Event> + Send + 'static) {
        self.tasks.retain(|task| !task.is_finished());
        let shared = self.shared.clone();
        self.tasks.push(background::spawn(async move {
            let report = async { drop(shared.events.0.send(work.await).await) };
            shared.guard.run("MQTT uplink's task", report).await;
        }));
    }

    fn record_at(&self) -> Ms {
        self.progress_at.unwrap_or(self.link_at)
    }

    /// Records the progress and the link's traffic count in the cursor.
    fn record(&mut self) {
        let Shared { cursor, meter, .. } = &*self.shared;
        self.shared.record_progress();
        if let Some(used) = meter.take(wall_ms()) {
            cursor.record_link(used);
        }
        (self.progress_at, self.link_at) = (None, self.shared.now() + LINK_MS);
    }
}

async fn write_letters(
    shared: Arc<Shared>,
    tp: TopicPartition,
    letters: Vec<(i64, String)>,
) -> Event {
    let (site, label) = (shared.local.site(), &shared.settings.label);
    let topic = site
        .topics()
        .by_id(tp.topic)
        .map(|topic| topic.name.to_string());
    let (topic, _guard) = (
        topic.unwrap_or_default(),
        shared.dead_letter_lock.lock().await,
    );
    let source = format!("{}/{topic}", shared.settings.site);
    let written = dead_letter::write(site, label, &source, tp, &letters).await;
    if let (Ok(()), Some((offset, reason))) = (&written, letters.last()) {
        let position = format!("{topic}[{}]@{offset}", tp.partition);
        shared.warn("letter", || {
            format!("{position} is now a dead letter: {reason}")
        });
    }
    Event::Letters(tp, written)
}
