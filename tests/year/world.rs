//! A site, its central and its clients: carries out each event, and then a round of the clients.
//!
//! Time passes in steps, and only when the site has done what it would have done in the first
//! seconds of that time. A failure prints the seed, the events so far, and each gateway's log.

mod blackout;
mod switching;

use std::net::SocketAddr;
use std::ops::Range;
use std::thread::{panicking, sleep};
use std::time::{Duration, Instant};

use fastrand::Rng;
use rustix::process::Signal;
use tempfile::TempDir;
use test_support::clock::{DAY, HOUR};
use test_support::control::{Account, Control};
use test_support::process::Process;
use test_support::raw_kafka::topics::{creating, new_topic};
use test_support::{presence, reserved_address, scratch_in_memory};

use crate::central::Central;
use crate::clients::{self, Group, PICTURE_BYTES, QUIET_TOPIC, Sensor, Session};
use crate::greenhouse::Greenhouse;
use crate::kafka::{Connection, accepted};
use crate::meter::{self, Meter};
use crate::oracle::{Dates, Line, Oracle, Time};
use crate::oven::Oven;
use crate::queue::Queue;
use crate::schedule::{Event, Uplinks, Whom};
use crate::site::{LOG_BYTES_MAX, Machine, Settings, Shape, Site};
use crate::streams::{CONTROL, Reader, Stream};

/// How long the site may take for anything, in real time.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The manual allows a power cut to lose the counts of the last two seconds.
const COUNTED_WITHIN: Duration = Duration::from_secs(3);

/// The time that uplinks get with a wrong date, for which they may rightly wait.
const CHANCE: Duration = Duration::from_secs(3);

/// An uplink tries again within this time.
const BACKOFF: Duration = Duration::from_secs(60);

/// The expiry intervals of notices and commands, besides the short ones of each round.
const EXPIRIES_S: [u32; 3] = [6 * 3600, 3 * 86_400, 20 * 86_400];

const BURST_BYTES: usize = 2_500_000;

/// A picture takes two seconds at this rate.
const SLOW_BYTES_PER_S: u32 = PICTURE_BYTES as u32 / 2;

/// The laptop and the audit come in one of so many rounds.
const ROUNDS_PER_VISIT: u8 = 7;

pub struct World {
    title: String,
    rng: Rng,
    site: Site,
    central: Central,
    oracle: Oracle,
    sensor: Sensor,
    meter: Meter,
    oven: Oven,
    greenhouse: Greenhouse,
    queue: Queue,
    control: Control,
    /// The first one comes in every round, and the other one now and then.
    sessions: [Session; 2],
    /// The last one comes now and then.
    groups: [Group; 3],
    outage: Option<Uplinks>,
    flushes: Vec<(Reader, Process)>,
    /// Whether a trial has cut all uplinks off.
    is_on_trial: bool,
    has_wrong_date: bool,
    /// The machine that acknowledged the last messages before a blackout.
    last_to_acknowledge: usize,
    began: Instant,
    skipped: Time,
    ledger: Vec<Line>,
    /// When the site last had a reason to drop messages.
    dropped: Instant,
    history: Vec<String>,
    folder: TempDir,
}

impl World {
    pub fn new(shape: Shape, seed: u64) -> World {
        let (folder, mut rng) = (scratch_in_memory(), Rng::with_seed(!seed));
        let central = Central::start(folder.path());
        let settings = Settings {
            servers: central.links.each_ref().map(|link| link.address),
            is_varied: false,
        };
        let site = Site::found(shape, folder.path(), settings, &mut rng);
        let account = Account {
            root: CONTROL,
            login: None,
        };
        let mut world = World {
            title: format!("{shape:?} with EDGE_SEED={seed}"),
            control: Control::new(site.machines[0].mqtt(), account),
            site,
            rng,
            central,
            oracle: Oracle::new(LOG_BYTES_MAX, shape as usize),
            sensor: Sensor::default(),
            meter: Meter::new(),
            oven: Oven::default(),
            greenhouse: Greenhouse::new(seed),
            queue: Queue::new(seed),
            sessions: [
                Session::new(Reader::Panel, 5),
                Session::new(Reader::Laptop, 4),
            ],
            groups: [
                Group::new(Reader::Billing, Stream::Telemetry.topic()),
                Group::new(Reader::Job, QUIET_TOPIC),
                Group::new(Reader::Audit, Stream::Orders.topic()),
            ],
            outage: None,
            flushes: Vec::new(),
            is_on_trial: false,
            has_wrong_date: false,
            last_to_acknowledge: 0,
            began: Instant::now(),
            skipped: Time::default(),
            ledger: Vec::new(),
            dropped: Instant::now(),
            history: Vec::new(),
            folder,
        };
        world.install_readers();
        world.round(true);
        world
    }

    pub fn live_through(&mut self, event: Event) {
        let (now, real_s) = (self.now(), self.began.elapsed().as_secs_f64());
        self.history
            .push(format!("{real_s:5.1} s, {now}: {event:?}"));
        self.control.judge.begin_event(self.history.len());
        if let Event::PowerCut(_) | Event::Blackout(_) | Event::Stop(_) = event {
            self.queue.note_restart();
            self.control.note_fault();
        }
        self.apply(event);
        if let Event::WrongDate(..) | Event::RightDate = event {
            // A gateway looks at its clock once a second.
            self.skip(Duration::from_secs(2));
        }
        let has_visitors = self.rng.u8(..ROUNDS_PER_VISIT) == 0;
        if self.site.runs() {
            self.round(has_visitors);
        }
        // The clients of a gateway that has failed get some time to return.
        if matches!(event, Event::Hours(_)) && self.site.machines.iter().all(Machine::runs) {
            self.check_presence();
        }
    }

    /// Lets every reader catch up for the last time, and sums the year up.
    pub fn finish(mut self) -> String {
        self.history.push("the year ends".to_owned());
        // The second round brings the laptop the commands of the first.
        for _ in 0..2 {
            self.round(true);
            self.settle();
        }
        self.work_shift(true);
        self.wait_for_counts();
        self.audit();
        self.until(|world, _| {
            // The last window closes.
            world.skip(DAY);
            sleep(Duration::from_secs(2));
            world
                .meter
                .is_counted(world.site.machines[world.site.leader()?].gateway())
        });
        let oven = self.until(|world, _| {
            let leader = world.site.machines[world.site.leader()?].gateway();
            // A timer that has started afresh needs its time again.
            world
                .oven
                .judge(leader)
                .inspect_err(|_| world.skip(DAY / 240))
        });
        self.check_presence();
        for machine in self.site.running() {
            machine.gateway().assert_no_panic();
        }
        let violations = self.control.judge.violations().len();
        assert!(
            violations == 0,
            "{violations} commands or states were wrong"
        );
        let (events, figures) = (self.history.len() - 1, self.oracle.summary());
        format!(
            "{}: {events} events until {}, {figures}, {oven}, {}, {}, {} valve commands",
            self.title,
            self.now(),
            self.greenhouse.summary(),
            self.queue.summary(),
            self.control.judge.commands()
        )
    }

    pub fn apply(&mut self, event: Event) {
        match event {
            Event::Hours(hours) => self.pass(HOUR * hours),
            Event::Outage(uplinks) => {
                self.settle();
                self.set_outage(Some(uplinks));
            }
            Event::LinksReturn => {
                self.set_outage(None);
                self.skip(BACKOFF);
            }
            Event::SlowLinks => self.send_slowly(World::settle),
            Event::FlappingLinks => self.send_slowly(World::flap),
            Event::BusyServer => self.stall_server(),
            Event::NewServer => self.replace_server(),
            Event::Burst => self.send_pictures(BURST_BYTES),
            Event::Flood => self.flood(),
            Event::PowerCut(whom) => {
                self.wait_for_counts();
                self.each(whom, Machine::cut_power);
            }
            Event::Blackout(whom) => self.black_out(whom),
            Event::PowerReturns(first) => self.boot_one_by_one(first),
            Event::Stop(whom) => self.each(whom, Machine::stop),
            Event::Start => {
                let resting = self.site.machines.iter_mut().filter(|it| !it.runs());
                resting.for_each(Machine::start);
            }
            Event::ReturnFarBehind(port) => self.return_far_behind(port),
            Event::CableOut(whom) => self.pull_cable(whom),
            Event::NewCard(uptime_days) => self.site.change_card(DAY * uptime_days),
            Event::Reload => self.vary_settings("reload"),
            Event::KeptTrial => {
                self.vary_settings("reload --try 5m");
                self.site.command("reload --keep");
            }
            Event::BadTrial => self.try_dead_addresses(),
            Event::FileRepaired => {
                // The uplinks have to work again before the file is right.
                self.is_on_trial = false;
                self.settle();
                self.site.configure(self.site.settings, "reload");
            }
            Event::FilesDiffer(uplink) => self.delete_at_followers(uplink),
            Event::FilesAgree => self.complete_files(),
            Event::WrongDate(whom, hours) => self.set_wrong_date(whom, hours),
            Event::DateLost => {
                self.set_dates(Dates::Wrong);
                for machine in self.site.machines.iter().filter(|it| !it.has_power) {
                    machine.clocks.step(20_000 - machine.clocks.true_ms());
                }
            }
            Event::RightDate => {
                self.set_dates(Dates::Right);
                self.sensor.note_wrong_date();
                let machines = self.site.machines.iter();
                machines.for_each(|it| it.clocks.set_right());
            }
        }
    }

    fn now(&self) -> Time {
        self.skipped.after(self.began.elapsed())
    }

    /// Makes attempts until one succeeds.
    fn until<T>(&mut self, mut attempt: impl FnMut(&mut World, Time) -> Result<T, String>) -> T {
        let began = Instant::now();
        loop {
            let now = self.now();
            match attempt(self, now) {
                Ok(value) => return value,
                Err(why) => assert!(began.elapsed() < TIMEOUT, "{now}: for {TIMEOUT:?}, {why}"),
            }
            sleep(
                (began.elapsed() / 4).clamp(Duration::from_millis(5), Duration::from_millis(100)),
            );
        }
    }

    fn pass(&mut self, time: Duration) {
        if time >= 7 * DAY && self.site.runs() {
            // The sessions of the workers will expire, and their group with them.
            self.work_shift(true);
        }
        self.settle();
        let now = self.now();
        self.central.read(&mut self.oracle, now);
        if self.is_linked(Reader::Central) {
            // A command may be on its way to the panel.
            self.oracle.may_be_receiving(Reader::Panel, now);
        }
        for uplink in Reader::UPLINKS {
            if self.is_linked(uplink) {
                self.oracle.may_be_receiving(uplink, now);
            }
        }
        let was_whole = self.site.is_whole().is_ok();
        self.skip(time);
        if was_whole {
            // The jump of the clocks times the links out.
            self.until(|world, _| world.site.is_whole());
        }
    }

    fn skip(&mut self, time: Duration) {
        self.site.pass(time);
        self.central.clocks.pass(time);
        let ms = time.as_millis() as i64;
        self.skipped.true_ms += ms;
        self.skipped.ran_ms += ms * i64::from(self.site.runs());
        self.dropped = Instant::now();
    }

    fn set_wrong_date(&mut self, whom: Whom, hours: i64) {
        self.set_dates(match whom != Whom::All && self.site.machines.len() > 1 {
            true => Dates::Different,
            false => Dates::Wrong,
        });
        self.each(whom, |it| it.clocks.step(hours * 3_600_000));
    }

    fn set_dates(&mut self, dates: Dates) {
        self.has_wrong_date = dates != Dates::Right;
        self.oracle.set_dates(dates);
        self.greenhouse.note_wrong_date();
    }

    fn set_outage(&mut self, outage: Option<Uplinks>) {
        self.outage = outage;
        for (link, uplink) in self.central.links.iter().zip(Reader::UPLINKS) {
            match self.is_spared(uplink) {
                true => link.bring_up(),
                false => link.take_down(),
            }
        }
    }

    /// Sends a picture and a small message while the links are slow and something else happens.
    fn send_slowly(&mut self, meanwhile: fn(&mut World)) {
        self.drain();
        self.central.set_rate(Some(SLOW_BYTES_PER_S));
        self.send_pictures(PICTURE_BYTES);
        self.publish(Stream::Telemetry, None);
        self.flush();
        meanwhile(self);
        self.central.set_rate(None);
        self.drain();
    }

    fn flap(&mut self) {
        for _ in 0..5 {
            sleep(Duration::from_secs(1));
            self.set_outage(Some(Uplinks::Both));
            self.set_outage(None);
        }
    }

    fn stall_server(&mut self) {
        self.drain();
        self.central.gateway.signal(Signal::STOP);
        self.send_pictures(PICTURE_BYTES);
        self.flush();
        let stalled = self.central.sinks.arrived();
        sleep(Duration::from_secs(3));
        drop(stalled);
        self.central.gateway.signal(Signal::CONT);
        self.drain();
    }

    fn replace_server(&mut self) {
        self.drain();
        self.central
            .replace(&self.folder.path().join("new-central"));
    }

    /// Waits until the uplinks have the answers to all that they have sent.
    fn drain(&mut self) {
        self.settle();
        self.until(|world, _| {
            let status = world.site.machines[world.site.leader()?].status()?;
            let uplinks = status["uplinks"].as_array().unwrap();
            let behind = uplinks.iter().find(|it| it["waiting"] != 0);
            behind.inspect(|_| world.flush());
            behind.map_or(Ok(()), |it| Err(format!("an uplink is behind: {it}")))
        });
        self.audit();
    }

    fn is_linked(&self, uplink: Reader) -> bool {
        !self.is_on_trial && self.is_spared(uplink) && self.site.runs_uplink(uplink)
    }

    fn is_spared(&self, uplink: Reader) -> bool {
        let spared_by = [Uplinks::Kafka, Uplinks::Mqtt][usize::from(uplink.fails_with_kafka())];
        self.outage.is_none_or(|it| it == spared_by)
    }

    /// Spares the year the time for which the archive and the webhook collect messages.
    fn flush(&mut self) {
        self.flushes.retain_mut(|(_, command)| !command.has_ended());
        for uplink in [Reader::Archive, Reader::Webhook] {
            let runs = self.flushes.iter().any(|it| it.0 == uplink);
            if !runs && self.is_linked(uplink) {
                let machine = self
                    .site
                    .running()
                    .find(|it| it.has_uplink(uplink))
                    .unwrap();
                self.flushes
                    .push((uplink, machine.flush(uplink.name_in_ledger())));
            }
        }
    }

    /// Does something to machines of a site that is whole.
    fn each(&mut self, whom: Whom, act: impl Fn(&mut Machine)) {
        let chosen = self.choose(whom);
        self.site.machines[chosen].iter_mut().for_each(act);
    }

    /// The indices of these machines, once the site is whole.
    fn choose(&mut self, whom: Whom) -> Range<usize> {
        let leader = self.until(|world, _| world.site.is_whole().and(world.site.leader()));
        let count = self.site.machines.len();
        let follower = (leader + 1) % count;
        match whom {
            Whom::Leader => leader..leader + 1,
            Whom::Follower => follower..follower + 1,
            Whom::All => 0..count,
        }
    }

    fn delete_at_followers(&mut self, uplink: Reader) {
        let leader = self.choose(Whom::Leader).start;
        for (at, machine) in self.site.machines.iter_mut().enumerate() {
            machine.missing_uplink = (at != leader).then_some(uplink);
        }
        self.site.reload_uplinks();
    }

    fn complete_files(&mut self) {
        // Retention gets the time to delete what it wrongly takes to be expired.
        self.wait_for_counts();
        self.audit();
        self.until(|world, _| world.site.reports_its_files());
        self.each(Whom::All, |it| it.missing_uplink = None);
        self.site.reload_uplinks();
        self.until(|world, _| world.site.reports_its_files());
    }

    fn vary_settings(&mut self, command: &str) {
        self.site.settings.is_varied ^= true;
        self.site.configure(self.site.settings, command);
    }

    fn try_dead_addresses(&mut self) {
        // A gateway needs a last good file, which is one that has run for a minute.
        self.pass(HOUR);
        self.round(false);
        self.settle();
        self.is_on_trial = true;
        let dead = Settings {
            servers: [(); 4].map(|()| reserved_address()),
            ..self.site.settings
        };
        self.site.configure(dead, "reload --try 5m");
    }

    /// Creates the topics that readers need, and lets each reader begin.
    fn install_readers(&mut self) {
        self.until(|world, _| world.site.is_whole());
        self.until(|world, _| meter::configure_topics(world.site.machines[0].gateway()));
        let first = &self.site.machines[0];
        let topics = [Stream::Orders.topic(), QUIET_TOPIC].map(|it| new_topic(it, 1, &[]));
        let created = Connection::to(first.kafka()).ask(7, &creating(topics.to_vec()));
        for topic in created.unwrap().topics {
            accepted(topic.error_code).unwrap();
        }
        self.read_on_site(true);
    }

    /// The work of the clients after each event. It does not wait for the uplinks.
    fn round(&mut self, has_visitors: bool) {
        self.oracle.weigh_log(self.now());
        self.connect_control();
        // This one may come before the site has a leader again.
        self.publish(Stream::Telemetry, None);
        let mut kafka = Connection::to(self.any_machine().kafka());
        self.until(|world, now| {
            let date_ms = world.central.clocks.true_ms();
            clients::order(&mut kafka, date_ms, &mut world.oracle, now)
        });
        self.until(|world, _| world.site.leader());
        for at in 0..=usize::from(has_visitors) {
            let address = self.any_machine().mqtt();
            self.until(|world, now| world.sessions[at].read(address, &mut world.oracle, now));
        }
        let address = self.sensor_address();
        self.until(|world, now| world.oven.publish(address, now));
        self.send_everything();
        self.read_on_site(has_visitors);
        self.work_shift(false);
        self.switch();
        self.tend_greenhouse();
        self.audit();
    }

    /// Judges the last values and changes some, if all gateways can know of them.
    fn tend_greenhouse(&mut self) {
        if !self.site.machines.iter().all(Machine::runs) || self.site.is_whole().is_err() {
            return;
        }
        let machines = &self.site.machines;
        let at = self.history.len() % machines.len();
        if !self.history.is_empty() {
            self.until(|world, now| {
                world
                    .greenhouse
                    .judge(world.site.machines[at].gateway(), now)
            });
        }
        self.until(|world, now| world.greenhouse.change(world.site.machines[at].mqtt(), now));
        if self.has_wrong_date {
            self.greenhouse.note_wrong_date();
        }
    }

    fn work_shift(&mut self, drains: bool) {
        let gateways = Vec::from_iter(self.site.running().map(Machine::mqtt));
        self.until(|world, _| world.queue.shift(&gateways, drains));
    }

    /// Sends messages of each kind. The last one of each has no reason to get lost.
    fn send_everything(&mut self) {
        let (address, now) = (self.sensor_address(), self.now());
        let expiry_s = Some(EXPIRIES_S[self.rng.usize(..EXPIRIES_S.len())]);
        self.central.send_command(None, &mut self.oracle, now);
        self.central.send_command(expiry_s, &mut self.oracle, now);
        if self.has_wrong_date {
            self.sensor.note_wrong_date();
        }
        self.until(|world, now| world.sensor.repeat(address, &mut world.oracle, now));
        self.until(|world, now| world.sensor.change(address, &mut world.oracle, now));
        self.publish(Stream::Notices, Some(60));
        self.publish(Stream::Notices, expiry_s);
        self.publish(Stream::Telemetry, None);
        self.sensor.disconnect();
        // A log that is full of pictures refuses it.
        let _ = self.meter.publish(address, 0);
    }

    fn flood(&mut self) {
        let address = self.sensor_address();
        for _ in 0..LOG_BYTES_MAX / meter::LARGE_BYTES {
            self.until(|world, _| world.meter.publish(address, meter::LARGE_BYTES));
        }
        self.send_pictures(LOG_BYTES_MAX);
        // Pictures in a spool take room from the log, and push out later messages, too.
        self.until(|world, _| world.site.is_whole());
    }

    fn send_pictures(&mut self, bytes: usize) {
        for _ in 0..bytes / PICTURE_BYTES {
            self.publish(Stream::Pictures, None);
        }
        self.dropped = Instant::now();
    }

    fn publish(&mut self, stream: Stream, expiry_s: Option<u32>) {
        self.publish_at(self.sensor_address(), stream, expiry_s);
    }

    fn publish_at(&mut self, address: SocketAddr, stream: Stream, expiry_s: Option<u32>) {
        self.until(|world, now| {
            (world.sensor).publish(address, stream, expiry_s, &mut world.oracle, now)
        });
    }

    /// Messages keep their order only through one gateway, so the sensor moves only if it must.
    fn sensor_address(&self) -> SocketAddr {
        self.site.running().next().unwrap().mqtt()
    }

    fn any_machine(&mut self) -> &Machine {
        let running: Vec<_> = self.site.running().collect();
        running[self.rng.usize(..running.len())]
    }

    fn read_on_site(&mut self, has_visitors: bool) {
        let mut kafka = Connection::to(self.any_machine().kafka());
        for at in 0..self.groups.len() - usize::from(!has_visitors) {
            self.catch_up(self.groups[at].reader, |world, now| {
                world.groups[at].read(&mut kafka, &mut world.oracle, now)
            });
        }
        self.read_session(0);
        if has_visitors {
            self.read_session(1);
            let now = self.now();
            self.sessions[1].leave(&mut self.oracle, now);
            self.dropped = Instant::now();
        }
    }

    fn read_session(&mut self, at: usize) {
        let address = self.sensor_address();
        self.catch_up(self.sessions[at].reader, |world, now| {
            world.sessions[at].read(address, &mut world.oracle, now)
        });
    }

    /// Lets a reader read until it lacks nothing.
    fn catch_up(
        &mut self,
        reader: Reader,
        mut read: impl FnMut(&mut World, Time) -> Result<(), String>,
    ) {
        let mut judged = Instant::now();
        self.until(|world, now| {
            read(world, now)?;
            // A false line in the ledger explains a failure better than a timeout.
            if judged.elapsed() > Duration::from_secs(2) {
                judged = Instant::now();
                world.read_ledger()?;
            }
            world.oracle.lacks(reader, now)
        });
        self.oracle.caught_up(reader, self.now());
    }

    /// Waits until the rule, the uplinks that have a link, and the commands have caught up.
    fn settle(&mut self) {
        if !self.site.runs() {
            return;
        }
        self.until(|world, _| {
            let status = world.site.machines[world.site.leader()?].status()?;
            let rule = &status["rules"][0];
            (rule["waiting"] == 0)
                .then_some(())
                .ok_or(format!("the rule is behind: {rule}"))
        });
        let began = Instant::now();
        for uplink in Reader::UPLINKS {
            let read = |world: &mut World, now| {
                world.central.read(&mut world.oracle, now);
                if world.oracle.lacks(uplink, now).is_err() {
                    world.flush();
                }
                Ok(())
            };
            match (self.is_linked(uplink), self.has_wrong_date) {
                (false, _) => {}
                (true, false) => self.catch_up(uplink, read),
                (true, true) => self.until(|world, now| {
                    read(world, now)?;
                    let lacks = world.oracle.lacks(uplink, now);
                    lacks.or_else(|why| (began.elapsed() > CHANCE).then_some(()).ok_or(why))
                }),
            }
        }
        self.flushes.clear();
        self.read_session(0);
        self.audit();
    }

    /// Lets the oracle judge the ledger, and what the topics still have.
    fn audit(&mut self) {
        self.until(|world, now| {
            world.read_ledger()?;
            world.oracle.ledger_is_whole(&world.ledger, now)
        });
        let mut kafka = Connection::to(self.site.running().next().unwrap().kafka());
        for stream in [Stream::Telemetry, Stream::Pictures, Stream::Orders] {
            let oldest = self.until(|_, _| clients::oldest_of(&mut kafka, stream));
            let now = self.now();
            self.central.read(&mut self.oracle, now);
            (self.oracle).topic_begins(stream, oldest.unwrap_or(usize::MAX), self.now());
        }
    }

    fn check_presence(&mut self) {
        self.until(|world, _| {
            let gateways = world.site.running().map(Machine::gateway);
            presence::equals_clients(&Vec::from_iter(gateways))
        });
    }

    fn read_ledger(&mut self) -> Result<(), String> {
        let ledger = Line::all_in(&self.site.running().next().unwrap().status()?);
        if ledger != self.ledger {
            (self.ledger, self.dropped) = (ledger, Instant::now());
        }
        self.oracle.ledger_is_true(&self.ledger, self.now());
        Ok(())
    }

    fn wait_for_counts(&mut self) {
        self.until(|world, _| {
            sleep(COUNTED_WITHIN.saturating_sub(world.dropped.elapsed()));
            world.read_ledger()?;
            let is_quiet = world.dropped.elapsed() >= COUNTED_WITHIN;
            is_quiet.then_some(()).ok_or("the ledger grows".to_owned())
        });
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if panicking() {
            let machines = self.site.machines.iter();
            let last_words: Vec<_> = machines.map(Machine::last_words).collect();
            let (last_words, history) = (last_words.join("\n\n"), self.history.join("\n"));
            let title = &self.title;
            println!("{last_words}\n\nThe year of {title} failed after these events:\n{history}");
            for violation in self.control.judge.violations() {
                println!("{title}, at {violation}");
            }
        }
    }
}
