//! One trial: board, line and gateway, and everything that happens to them.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use fastrand::Rng;

use crate::Options;
use crate::board::Board;
use crate::check::{Findings, check};
use crate::gateway::{Gateway, Watch};
use crate::line::Line;

/// Longest time without anything new in the log.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time for which the line is cut, or the gateway is away.
const OUTAGE_MS_MAX: u64 = 300;
/// Samples after the last fault. What is sent again comes before them.
const CALM_SAMPLES: u32 = 100;

/// Something that happens.
#[derive(Clone, Copy)]
enum Event {
    /// The line is cut for a moment.
    Cut,
    /// The board is reset.
    Reset,
    /// The gateway is killed and started again.
    Kill,
    /// Somebody opens the valve a little further.
    Order,
}

/// Each event, and among how many samples there is one.
const EVENTS: [(Event, u32); 4] = [
    (Event::Cut, 500),
    (Event::Reset, 250),
    (Event::Kill, 2000),
    (Event::Order, 500),
];

/// Everything that runs.
pub struct Trial<'o> {
    options: &'o Options,
    dice: Rng,
    line: Line,
    gateway: Gateway,
    board: Board,
    log: Watch,
    /// How often each event happened.
    counts: [u32; EVENTS.len()],
}

impl<'o> Trial<'o> {
    /// Starts everything. The data of the gateway are in `dir`, which is made.
    pub fn start(options: &'o Options, dir: &Path) -> io::Result<Self> {
        fs::create_dir(dir)?;
        let line = Line::start(options.seed, options.is_serial)?;
        let mut gateway = Gateway::new(&options.gateway, dir, line.serial.as_deref())?;
        let door = gateway.start()?;
        gateway.add_board()?;
        line.connect(door);
        let board = Board::start(&options.machine, &options.firmware, line.board, dir)?;
        Ok(Self {
            options,
            dice: Rng::with_seed(options.seed),
            log: gateway.watch(),
            line,
            gateway,
            board,
            counts: [0; EVENTS.len()],
        })
    }

    /// Events in their order, each with the number of the sample at which it happens.
    fn plan(&mut self) -> Vec<(u32, Event)> {
        let messages = self.options.messages;
        let mut plan = Vec::new();
        for (event, every) in EVENTS {
            let count = (messages / every).max(1);
            plan.extend((0..count).map(|_| (self.dice.u32(..messages), event)));
        }
        plan.sort_by_key(|(at, _)| *at);
        plan
    }

    /// Lets everything happen, then counts.
    pub fn run(mut self) -> io::Result<Findings> {
        self.wait(|log| log.newest() > 0)?;
        let begun = Instant::now();
        for (at, event) in self.plan() {
            self.wait(|log| log.newest() >= at)?;
            self.cause(event)?;
        }
        let messages = self.options.messages;
        self.wait(|log| log.newest() >= messages)?;
        // Messages that were acknowledged a moment ago are the likeliest to come twice.
        self.cause(Event::Reset)?;
        self.cause(Event::Kill)?;
        self.line.calm();
        let end = self.log.newest() + CALM_SAMPLES;
        let [.., orders] = self.counts;
        self.wait(|log| log.newest() >= end && log.valve() == orders)?;
        self.show()?;
        let took = begun.elapsed().as_secs_f64();
        println!("\n{took:.0} s, {:.0} samples/s", f64::from(end) / took);
        self.log.end();
        if self.board.own_resets() > 0 {
            return Err(io::Error::other("the firmware panicked"));
        }
        Ok(check(&self.gateway.log()?))
    }

    fn cause(&mut self, event: Event) -> io::Result<()> {
        let outage = Duration::from_millis(self.dice.u64(..OUTAGE_MS_MAX));
        self.counts[event as usize] += 1;
        match event {
            Event::Cut => self.line.cut(outage),
            Event::Reset => self.board.reset()?,
            Event::Kill => {
                self.gateway.kill()?;
                thread::sleep(outage);
                self.line.connect(self.gateway.start()?);
            }
            Event::Order => self.gateway.order(self.counts[event as usize])?,
        }
        Ok(())
    }

    /// Waits until the log is so.
    fn wait(&self, is_so: impl Fn(&Watch) -> bool) -> io::Result<()> {
        let (mut newest, mut since) = (self.log.newest(), Instant::now());
        let mut shown = Instant::now();
        while !is_so(&self.log) {
            thread::sleep(Duration::from_millis(2));
            if self.log.newest() > newest {
                (newest, since) = (self.log.newest(), Instant::now());
            }
            if since.elapsed() > TIMEOUT {
                let text = format!("after sample {newest} no other came for a minute");
                return Err(io::Error::other(text));
            }
            if io::stdout().is_terminal() && shown.elapsed().as_millis() > 100 {
                shown = Instant::now();
                self.show()?;
            }
        }
        Ok(())
    }

    /// The line that changes.
    fn show(&self) -> io::Result<()> {
        let (newest, garbled) = (self.log.newest(), self.line.faults());
        let [cut, reset, killed, orders] = self.counts;
        print!(
            "\rnewest sample {newest}; line cut {cut}, garbled {garbled}; board reset {reset}; \
             gateway killed {killed}; commands {orders} "
        );
        io::stdout().flush()
    }
}

/// Asks until there is an answer, for 20 s at most.
pub fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> io::Result<T> {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(20) {
        if let Some(answer) = ask() {
            return Ok(answer);
        }
        thread::sleep(Duration::from_millis(10));
    }
    Err(io::Error::other(format!("waited in vain until {what}")))
}
