//! The `doors` thread, which runs the tasks of the device-facing doors and polls their sockets.
//!
//! ```text
//! run a task ─▶ run a task ─▶ none is left ─▶ epoll_wait ─▶ wake the tasks of these sockets
//! ```
//! smol's reactor registers a socket again for each wait, needs five system calls to poll the
//! sockets once, and passes most events between threads. A device that sends one message at a time
//! would pay for all of that with each message. Here a socket is registered once, edge-triggered,
//! and one thread does both the waiting and the work. Timers and listeners still use smol.

mod turn;

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};
use smol::{Executor, Task};

use self::turn::Turn;
use crate::{Broadcast, lock};

/// While tasks follow each other without a pause, the sockets are checked this often.
const POLL_INTERVAL: Duration = Duration::from_micros(500);

const EVENTS_MAX: usize = 1024;

/// The epoll token of the eventfd. A socket's token is its file descriptor.
const WAKEUP: u64 = u64::MAX;
/// The epoll token of the timerfd.
const TICKER: u64 = WAKEUP - 1;

/// The interval of the ticks.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// A thread that has not polled its sockets for this long has stalled, as by a signal or by
/// swapping.
const STALL: Duration = Duration::from_secs(1);
/// The longest sleep while stalls are watched. A stall can seem so much longer than it was.
const WATCHED_SLEEP: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 250_000_000,
};

/// After any of these events, a short read does not prove that the socket is empty.
const EXCEPTIONAL: EventFlags = EventFlags::RDHUP
    .union(EventFlags::HUP)
    .union(EventFlags::ERR)
    .union(EventFlags::PRI);

/// The reactor, or `None` if its thread or its epoll instance could not be created.
static REACTOR: LazyLock<Option<Arc<Reactor>>> = LazyLock::new(|| {
    let failed = |error: &io::Error| {
        log::warn!("no separate thread can be started for the listeners: {error}")
    };
    Reactor::start().inspect_err(failed).ok()
});

thread_local! {
    static IS_DOORS_THREAD: Cell<bool> = const { Cell::new(false) };
    static TURN: RefCell<Turn> = RefCell::default();
    static LAST_STALL: Cell<Option<Stall>> = const { Cell::new(None) };
}

/// A time in which the `doors` thread has read nothing.
#[derive(Clone, Copy, Debug)]
pub struct Stall {
    /// When it last polled its sockets.
    pub began: Instant,
    /// When it went on.
    pub ended: Instant,
}

/// Makes the `doors` thread notice its stalls from now on. It then wakes four times a second.
pub fn watch_stalls() {
    if let Some(reactor) = &*REACTOR {
        reactor.watches_stalls.store(true, Ordering::Relaxed);
    }
}

/// The last stall that was noticed, for a task on the `doors` thread.
pub fn last_stall() -> Option<Stall> {
    LAST_STALL.get()
}

/// Runs a task on the thread of the doors. A `door::Stream` that is read there takes
/// fewer system calls.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
    // See the module `background` for why the future is boxed.
    let work: smol::future::Boxed<T> = Box::pin(work);
    match &*REACTOR {
        Some(reactor) => reactor.tasks.spawn(work),
        None => smol::spawn(work),
    }
}

/// The broadcast that fires every `TICK`, if the reactor is running.
pub(crate) fn ticks() -> Option<&'static Broadcast> {
    REACTOR.as_deref().map(|reactor| &reactor.ticks)
}

fn start_ticker() -> io::Result<OwnedFd> {
    let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
    let ticker = time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
    let tick = Timespec::try_from(TICK).map_err(io::Error::other)?;
    let times = Itimerspec {
        it_interval: tick,
        it_value: tick,
    };
    time::timerfd_settime(&ticker, TimerfdTimerFlags::empty(), &times)?;
    Ok(ticker)
}

/// Wakes `waker` after the other ready tasks have run, within a few milliseconds. Outside the
/// `doors` thread, it wakes immediately.
pub fn wake_after_turn(waker: &Waker) {
    match IS_DOORS_THREAD.get() {
        true => TURN.with_borrow_mut(|turn| turn.add(waker)),
        false => waker.wake_by_ref(),
    }
}

/// The events of one socket, and the tasks that wait for them.
#[derive(Default)]
pub struct Readiness {
    /// Whether the socket has become readable since this flag was last cleared.
    pub is_readable: bool,
    /// Whether the socket has reported its end, an error or urgent data.
    pub is_exceptional: bool,
    /// Set if input has waited through the last stall, to whether the socket had ended by then.
    pub was_closed_in_stall: Option<bool>,
    /// The task that waits until it can read.
    pub reader: Option<Waker>,
    /// The task that waits until it can write.
    pub writer: Option<Waker>,
}

/// The executor of the `doors` thread, and the sockets that it watches.
pub struct Reactor {
    tasks: Executor<'static>,
    epoll: OwnedFd,
    /// An eventfd that interrupts `epoll_wait`. It is edge-triggered, so it is never read.
    wakeup: OwnedFd,
    ticker: OwnedFd,
    ticks: Broadcast,
    /// Whether the thread is blocked in `epoll_wait`, or is about to be.
    is_asleep: AtomicBool,
    watches_stalls: AtomicBool,
    /// Indexed by file descriptor. A late event for a closed socket with the same descriptor only
    /// costs an extra read.
    sockets: Mutex<Vec<Readiness>>,
}

impl Reactor {
    /// The reactor, for a task that runs on its thread.
    pub fn of_this_thread() -> Option<&'static Reactor> {
        IS_DOORS_THREAD.get().then(|| REACTOR.as_deref())?
    }

    fn start() -> io::Result<Arc<Reactor>> {
        let reactor = Arc::new(Reactor {
            tasks: Executor::new(),
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            wakeup: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            ticker: start_ticker()?,
            ticks: Broadcast::default(),
            is_asleep: AtomicBool::new(false),
            watches_stalls: AtomicBool::new(false),
            sockets: Mutex::default(),
        });
        let (token, flags) = (EventData::new_u64(WAKEUP), EventFlags::IN | EventFlags::ET);
        epoll::add(&reactor.epoll, &reactor.wakeup, token, flags)?;
        epoll::add(
            &reactor.epoll,
            &reactor.ticker,
            EventData::new_u64(TICKER),
            flags,
        )?;
        let (thread, own) = (std::thread::Builder::new(), reactor.clone());
        thread.name("doors".into()).spawn(move || own.run())?;
        Ok(reactor)
    }

    /// Runs the event loop forever. If a task panics, the panic is contained in its [`Task`].
    fn run(self: Arc<Self>) {
        IS_DOORS_THREAD.set(true);
        let waker = Waker::from(self.clone());
        let mut cx = Context::from_waker(&waker);
        let mut events = Vec::with_capacity(EVENTS_MAX);
        let mut started = Instant::now();
        loop {
            let mut is_busy = true;
            while is_busy && started.elapsed() < POLL_INTERVAL {
                is_busy = self.tasks.try_tick();
            }
            match TURN.with_borrow_mut(|turn| turn.end(started)) {
                Some(wakers) => wakers.into_iter().for_each(Waker::wake),
                None => is_busy = true,
            }
            // A task that is woken from now on is either found by `next`, or signals the eventfd.
            self.is_asleep.store(!is_busy, Ordering::SeqCst);
            let mut next = pin!(self.tasks.tick());
            let may_sleep = !is_busy && next.as_mut().poll(&mut cx).is_pending();
            let watches_stalls = self.watches_stalls.load(Ordering::Relaxed);
            let timeout = if may_sleep {
                watches_stalls.then_some(WATCHED_SLEEP)
            } else {
                Some(Timespec::default())
            };
            // The wait fails only if a signal interrupts it.
            let _ = epoll::wait(&self.epoll, spare_capacity(&mut events), timeout.as_ref());
            self.is_asleep.store(false, Ordering::SeqCst);
            events.drain(..).for_each(|event| self.handle(event));
            let began = std::mem::replace(&mut started, Instant::now());
            if watches_stalls && started > began + STALL {
                let ended = started;
                self.handle_stall(Stall { began, ended }, &mut events);
            }
        }
    }

    /// Marks the sockets whose input has waited, before any task reads it.
    fn handle_stall(&self, stall: Stall, events: &mut Vec<Event>) {
        LAST_STALL.set(Some(stall));
        let mut has_more = true;
        while has_more {
            let _ = epoll::wait(
                &self.epoll,
                spare_capacity(events),
                Some(&Timespec::default()),
            );
            has_more = events.len() >= EVENTS_MAX;
            events.drain(..).for_each(|event| self.handle(event));
        }
        for socket in lock(&self.sockets).iter_mut() {
            socket.was_closed_in_stall = socket.is_readable.then_some(socket.is_exceptional);
        }
    }

    fn handle(&self, Event { flags, data, .. }: Event) {
        if data.u64() == TICKER {
            // The timerfd fires again only after it has been read.
            let _ = rustix::io::read(&self.ticker, &mut [0; 8]);
            return self.ticks.notify();
        }
        if data.u64() == WAKEUP {
            return;
        }
        let wakers = self.with(data.u64() as usize, |socket| {
            let is_exceptional = flags.intersects(EXCEPTIONAL);
            let is_readable = is_exceptional || flags.contains(EventFlags::IN);
            let is_writable = is_exceptional || flags.contains(EventFlags::OUT);
            socket.is_exceptional |= is_exceptional;
            socket.is_readable |= is_readable;
            let reader = socket.reader.take_if(|_| is_readable);
            [reader, socket.writer.take_if(|_| is_writable)]
        });
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Watches a socket until it is closed.
    pub fn register(&self, socket: BorrowedFd<'_>) -> io::Result<()> {
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::ET | EXCEPTIONAL;
        let token = EventData::new_u64(socket.as_raw_fd() as u64);
        Ok(epoll::add(&self.epoll, socket, token, flags)?)
    }

    /// Calls `act` under a lock, with the readiness of this file descriptor.
    pub fn with<T>(&self, fd: usize, act: impl FnOnce(&mut Readiness) -> T) -> T {
        let mut sockets = lock(&self.sockets);
        if sockets.len() <= fd {
            sockets.resize_with(fd + 1, Readiness::default);
        }
        act(&mut sockets[fd])
    }
}

impl Wake for Reactor {
    fn wake(self: Arc<Self>) {
        if self.is_asleep.swap(false, Ordering::SeqCst) {
            // The write cannot fail, because the eventfd's 64-bit counter never fills.
            let _ = rustix::io::write(&self.wakeup, &1_u64.to_ne_bytes());
        }
    }
}
