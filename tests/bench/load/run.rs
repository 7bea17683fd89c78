//! The loop of a load: one thread and one epoll, and for each event one read and one write.

use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::fd::OwnedFd;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

use super::connection::{Connection, Publisher};
use super::{Load, Outcome, Until};
use crate::client;

/// A load in which nothing is acknowledged for so long has failed.
const STALL_MAX: Duration = Duration::from_secs(30);

/// How often the end of a load is looked for while nothing happens.
const TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 20_000_000,
};

/// The number of the timer in epoll.
const TIMER: u64 = u64::MAX;

/// Runs a load and measures it.
pub fn run(load: Load) -> io::Result<Outcome> {
    run_beside(load, || Duration::ZERO)
}

/// The same, with the CPU time that `cpu` counts while the load is measured.
pub fn run_beside(load: Load, cpu: impl Fn() -> Duration) -> io::Result<Outcome> {
    let mut run = smol::block_on(Run::connect(load))?;
    run.begin()?;
    let begun = Instant::now();
    run.until(|_| begun.elapsed() >= load.warm_up)?;
    let warm = std::mem::take(&mut run.outcome).acked;
    let (cpu_before, begun) = (cpu(), Instant::now());
    run.until(|outcome| match load.until {
        Until::Time(time) => begun.elapsed() >= time,
        Until::Count(count) => warm + outcome.acked >= count,
        Until::Delivered(count) => {
            outcome.acked >= count && outcome.delivered >= count * load.listeners.copies()
        }
        Until::Told(told) => told.load(Ordering::Relaxed),
    })?;
    Ok(Outcome {
        seconds: begun.elapsed().as_secs_f64(),
        cpu: cpu().saturating_sub(cpu_before),
        ..run.outcome
    })
}

struct Run {
    load: Load,
    poll: OwnedFd,
    /// Goes off for each message of a paced load, and the clients take turns.
    timer: OwnedFd,
    turn: usize,
    /// Those of the publishers come first.
    connections: Vec<Connection>,
    publishers: Vec<Publisher>,
    scratch: Vec<u8>,
    outcome: Outcome,
}

impl Run {
    async fn connect(load: Load) -> io::Result<Run> {
        let poll = epoll::create(CreateFlags::CLOEXEC)?;
        let mut connections = Vec::new();
        for number in 0..load.clients {
            let stream = client::connect(load.address, &format!("load-{number}")).await?;
            connections.push(Connection::new(stream, &poll, number)?);
        }
        for (number, filter) in load.listeners.filters().iter().enumerate() {
            let mut stream = client::connect(load.address, &format!("listener-{number}")).await?;
            client::subscribe(&mut stream, filter, load.qos).await?;
            connections.push(Connection::new(stream, &poll, connections.len())?);
        }
        let publishers = (0..load.clients).map(|number| Publisher::new(&load, number));
        Ok(Run {
            load,
            poll,
            timer: rustix::time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?,
            turn: 0,
            connections,
            publishers: publishers.collect(),
            scratch: vec![0; (256 << 10) + 2 * load.bytes],
            outcome: Outcome::default(),
        })
    }

    fn begin(&mut self) -> io::Result<()> {
        let Some(rate) = self.load.rate else {
            return (0..self.load.clients).try_for_each(|number| self.publish(number));
        };
        let interval = Timespec::try_from(Duration::from_secs_f64(1.0 / rate)).unwrap();
        let times = Itimerspec {
            it_interval: interval,
            it_value: interval,
        };
        rustix::time::timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &times)?;
        let number = EventData::new_u64(TIMER);
        Ok(epoll::add(&self.poll, &self.timer, number, EventFlags::IN)?)
    }

    fn until(&mut self, is_over: impl Fn(&Outcome) -> bool) -> io::Result<()> {
        let mut events: Vec<Event> = Vec::with_capacity(256);
        let (mut acked, mut acked_at) = (self.outcome.acked, Instant::now());
        while !is_over(&self.outcome) {
            match epoll::wait(&self.poll, spare_capacity(&mut events), Some(&TIMEOUT)) {
                Err(rustix::io::Errno::INTR) => continue,
                waited => waited?,
            };
            for event in events.drain(..) {
                match event.data.u64() {
                    TIMER => self.pace()?,
                    number if number < self.load.clients as u64 => {
                        self.take_acks(number as usize)?
                    }
                    number if self.load.qos == 0 => self.count_deliveries(number as usize)?,
                    number => self.take_messages(number as usize)?,
                }
            }
            if self.outcome.acked != acked {
                (acked, acked_at) = (self.outcome.acked, Instant::now());
            } else if acked_at.elapsed() > STALL_MAX {
                let text = format!("nothing acknowledged any more after {acked}");
                return Err(io::Error::other(text));
            }
        }
        Ok(())
    }

    /// Sends the messages that have become due.
    fn pace(&mut self) -> io::Result<()> {
        let mut count = [0; 8];
        rustix::io::read(&self.timer, &mut count)?;
        for _ in 0..u64::from_ne_bytes(count) {
            self.publishers[self.turn].due += 1;
            self.publish(self.turn)?;
            self.turn = (self.turn + 1) % self.load.clients;
        }
        Ok(())
    }

    fn publish(&mut self, number: usize) -> io::Result<()> {
        let connection = &mut self.connections[number];
        self.publishers[number].fill(Instant::now(), &mut connection.transmit);
        connection.write(&self.poll)
    }

    fn take_acks(&mut self, number: usize) -> io::Result<()> {
        let (publisher, outcome) = (&mut self.publishers[number], &mut self.outcome);
        self.connections[number].read(&mut self.scratch, |bytes, _| {
            let now = Instant::now();
            for packet in bytes.as_chunks::<4>().0 {
                let took = now.duration_since(publisher.acked(packet)?);
                outcome.latency.add(took.as_micros() as u64);
                outcome.acked += 1;
            }
            Ok(bytes.len() / 4 * 4)
        })?;
        self.publish(number)
    }

    /// Counts the QoS 0 messages at a listener, and lets its publisher send as many more.
    fn count_deliveries(&mut self, number: usize) -> io::Result<()> {
        let mut count = 0;
        self.connections[number].read(&mut self.scratch, |bytes, _| {
            let mut unread = bytes;
            while let Some((_, _, rest)) = test_support::mqtt::split_frame(unread) {
                (unread, count) = (rest, count + 1);
            }
            Ok(bytes.len() - unread.len())
        })?;
        self.outcome.acked += count as u64;
        self.outcome.delivered += count as u64;
        self.publishers[number - self.load.clients].room += count;
        self.publish(number - self.load.clients)
    }

    fn take_messages(&mut self, number: usize) -> io::Result<()> {
        let connection = &mut self.connections[number];
        connection.read(&mut self.scratch, |bytes, acks| {
            let before = acks.len();
            let taken = client::acknowledge(bytes, acks);
            self.outcome.delivered += (acks.len() - before) as u64 / 4;
            Ok(taken)
        })?;
        connection.write(&self.poll)
    }
}
