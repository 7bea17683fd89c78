//! A seeded simulation of retained values and wills in a pair, whose follower is cut off at times.
//!
//! ```text
//! valve    clients of both gateways set it, at QoS 0 or 1
//! status   a device has its birth and its will there, and takes a new client id each time
//! ```
//! It runs the real index, `Births`, the cores of `separation` and the site's `Clients`. When all
//! has settled, both gateways, a gateway that starts, and the follower's subscribers must have the
//! same value of each topic, and that must be the true one.

mod pair;
mod subscriber;

use fastrand::Rng;

use self::pair::{FOLLOWER, LEADER, OFFLINE, ONLINE, Pair, STATUS, VALVE};
use self::subscriber::Subscriber;
use crate::codec::packet::QoS;

const SEEDS: u64 = 40_000;
const EVENTS: usize = 150;
const SUBSCRIBERS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    SetValve,
    SetValveAtQos0,
    /// The device connects, and its earlier connection is dead from then on.
    DeviceConnects,
    DeviceDies,
    /// A gateway notices a dead connection.
    SendWill,
    RepeatBirth,
    /// The leader commits the follower's next proposal.
    Commit,
    WriteCopy,
    /// The follower learns what is committed.
    Learn,
    DispatchFrame,
    DispatchSpool,
    PassLogged,
    Correct,
    CutOff,
    Heal,
    /// The follower has caught up, and delivers the frames that it has missed.
    Release,
    /// A subscriber connects, and subscribes if it has not yet.
    Connect,
    Disconnect,
    ReadRetained,
    ReadLog,
    ReadSpool,
    FollowNotes,
    Repeat,
    /// A long time passes.
    Wait,
}

/// The work of the gateways and the connections, which ends when nothing is left to do.
const WORK: [Event; 15] = [
    Event::SendWill,
    Event::RepeatBirth,
    Event::Commit,
    Event::WriteCopy,
    Event::Learn,
    Event::Release,
    Event::DispatchFrame,
    Event::DispatchSpool,
    Event::PassLogged,
    Event::Correct,
    Event::ReadRetained,
    Event::ReadLog,
    Event::ReadSpool,
    Event::FollowNotes,
    Event::Repeat,
];

/// Returns a list in which each event of a run stands as often as its weight says.
fn draw_events(rng: &mut Rng) -> Vec<Event> {
    use Event::*;
    let mut events = vec![Connect, Connect, CutOff, Heal, Wait];
    // A subscriber that is away misses messages at QoS 0.
    events.push(if rng.bool() {
        SetValveAtQos0
    } else {
        Disconnect
    });
    for event in [SetValve, DeviceConnects, DeviceDies] {
        events.extend(std::iter::repeat_n(event, rng.usize(..3)));
    }
    for event in WORK {
        // A task that is slow in a run lets others overtake it.
        events.extend(std::iter::repeat_n(event, [0, 1, 3, 6][rng.usize(..4)]));
    }
    events
}

struct Run {
    pair: Pair,
    subscribers: Vec<Subscriber>,
    rng: Rng,
    /// The state that was printed last, if events are printed.
    printed: Option<String>,
}

impl Run {
    fn handle(&mut self, event: Event, who: usize) {
        let (pair, rng) = (&mut self.pair, &mut self.rng);
        let gateway = if rng.bool() { LEADER } else { FOLLOWER };
        let subscriber = &mut self.subscribers[who];
        pair.now_ms += rng.i64(1..=if event == Event::Wait { 20_000 } else { 60 });
        match event {
            Event::SetValve => pair.set_valve(gateway, QoS::AtLeastOnce),
            Event::SetValveAtQos0 => pair.set_valve(gateway, QoS::AtMostOnce),
            Event::DeviceConnects => pair.connect_device(gateway),
            Event::DeviceDies => pair.kill_device(),
            Event::SendWill => pair.send_will(rng),
            Event::RepeatBirth => pair.repeat_birth(gateway),
            Event::Commit => pair.commit_next(),
            Event::WriteCopy => pair.write_copy(),
            Event::Learn => pair.learn(),
            Event::DispatchFrame => pair.dispatch_frame(),
            Event::DispatchSpool => pair.dispatch_spool(),
            Event::PassLogged => pair.pass_logged(),
            Event::Correct => pair.correct(),
            Event::CutOff => pair.cut_off(),
            Event::Heal => pair.is_cut_off = false,
            Event::Release if pair.release() => {
                (self.subscribers.iter_mut()).for_each(|one| one.settle_start(pair));
            }
            Event::Connect => subscriber.connect(pair),
            Event::Disconnect => subscriber.disconnect(),
            Event::ReadRetained => subscriber.read_retained(pair),
            Event::ReadLog => subscriber.read_log(pair),
            Event::ReadSpool => subscriber.read_spool(pair),
            Event::FollowNotes => subscriber.follow_notes(pair),
            Event::Repeat => subscriber.repeat(pair),
            Event::Release | Event::Wait => {}
        }
        for live in std::mem::take(&mut pair.live) {
            (self.subscribers.iter_mut()).for_each(|one| one.queue_live(pair, &live));
        }
        if let Some(printed) = &mut self.printed {
            let last: Vec<_> = self.subscribers.iter().map(|it| &it.last).collect();
            let state = format!("{pair}, {last:?}");
            if *printed != state {
                println!("{} {event:?} {who} at {gateway}: {state}", pair.now_ms);
                *printed = state;
            }
        }
    }

    fn work_until_idle(&mut self) {
        let mut idle_rounds = 0;
        while idle_rounds < 2 {
            let frames = self.pair.log.len();
            for (event, who) in WORK
                .iter()
                .flat_map(|it| (0..SUBSCRIBERS).map(|who| (*it, who)))
            {
                self.handle(event, who);
            }
            let is_busy = self.pair.has_work() || self.pair.log.len() > frames;
            let is_busy = is_busy || self.subscribers.iter().any(|it| it.has_work(&self.pair));
            idle_rounds = if is_busy { 0 } else { idle_rounds + 1 };
        }
    }

    /// Ends all faults. The subscribers that are away return only when the gateways are done.
    fn settle(&mut self) {
        self.handle(Event::Heal, 0);
        self.work_until_idle();
        (0..SUBSCRIBERS).for_each(|who| self.handle(Event::Connect, who));
        self.work_until_idle();
    }

    fn check(&self) {
        let pair = &self.pair;
        for topic in [VALVE, STATUS] {
            let value = pair.retained(LEADER, topic);
            assert_eq!(pair.retained(FOLLOWER, topic), value, "at the follower");
            assert_eq!(pair.retained_after_start(topic), value, "after a start");
            assert_eq!(pair.last_record(topic), value, "after compaction");
            for (who, subscriber) in self.subscribers.iter().enumerate() {
                // A will that is left out can have hidden the value from a new subscription.
                let last = subscriber.last.get(topic);
                if last.is_some() || topic == VALVE || !subscriber.has_missed_live {
                    assert_eq!(last, value.as_ref(), "at {who}");
                }
            }
        }
        if let Some(newest) = pair.clearly_newest_valve() {
            assert_eq!(pair.retained(LEADER, VALVE), Some(newest));
        }
        if let Some(status) = pair.retained(LEADER, STATUS) {
            assert_eq!(status, if pair.is_device_up() { ONLINE } else { OFFLINE });
        }
    }
}

fn simulate(seed: u64, is_printed: bool) {
    let mut rng = Rng::with_seed(seed);
    let events = draw_events(&mut rng);
    let mut run = Run {
        pair: Pair::new(),
        subscribers: (0..SUBSCRIBERS).map(Subscriber::new).collect(),
        rng,
        printed: is_printed.then(String::new),
    };
    // Half of the runs begin when a device has just left the follower, which is then cut off.
    if run.rng.bool() {
        run.pair.connect_device(FOLLOWER);
        run.settle();
        run.pair.connect_device(LEADER);
        run.handle(Event::CutOff, 0);
    }
    for _ in 0..run.rng.usize(EVENTS / 8..=EVENTS) {
        let event = events[run.rng.usize(..events.len())];
        let who = run.rng.usize(..SUBSCRIBERS);
        run.handle(event, who);
    }
    if events.contains(&Event::Disconnect) {
        run.handle(Event::Disconnect, 0);
    }
    run.settle();
    run.check();
}

#[test]
fn gateways_and_subscribers_end_on_the_true_retained_values() {
    super::run_seeds(SEEDS, simulate);
}
