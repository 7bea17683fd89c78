//! A seeded simulation of delivery to persistent sessions and to the groups of shared
//! subscriptions.
//!
//! It runs the core `position` with the real mailbox and outbox. The tasks that call them in a
//! gateway are imitated as single steps, so that a seed decides their order. The log is a list.
//! `oracle` judges each run by what the clients and the ledger have seen. `states` does the same
//! for retained values and wills.
//!
//! `EDGE_SIM_SEEDS` sets the number of seeds. `EDGE_SEED` repeats one, and prints its events.

mod connection;
mod gateway;
mod log;
mod oracle;
mod states;

use fastrand::Rng;

use self::gateway::{Gateway, Memory, Settings};
use self::log::{MQTT_TOPICS, TOPICS};

const SEEDS: u64 = 40_000;
const EVENTS: usize = 400;
const SESSIONS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// Clients of this gateway publish.
    Publish,
    /// Clients of another gateway publish.
    PublishElsewhere,
    CommitSpooled,
    DispatchFrame,
    DispatchSpool,
    Connect,
    Disconnect,
    Send,
    /// A session looks up the newest message of a topic on which it is in doubt.
    SendNewest,
    Acknowledge,
    /// A worker finishes a job after its group has stopped distributing.
    AcknowledgeLate,
    CleanStart,
    Retention,
    Count,
    NotePositions,
    ChangeMemory,
    CutOff,
    Heal,
    /// The gateway drops its copy of a session, and loads it from the log.
    Reload,
    /// Another gateway serves a group for a while, and gives it back.
    MoveGroup,
    Restart,
    Crash,
    /// All faults end, and the oracle judges before newer messages can hide an old state.
    Settle,
}

/// The events of every run, each with its weight.
const COMMON: [(Event, u32); 10] = [
    (Event::Publish, 10),
    (Event::CommitSpooled, 15),
    (Event::DispatchFrame, 14),
    (Event::DispatchSpool, 20),
    (Event::Connect, 5),
    (Event::Send, 50),
    (Event::SendNewest, 10),
    (Event::Acknowledge, 25),
    (Event::Count, 20),
    (Event::Heal, 3),
];

/// Each run draws about two thirds of these, because one kind of fault can hide another.
const OPTIONAL: [(Event, u32); 13] = [
    (Event::PublishElsewhere, 4),
    (Event::Disconnect, 6),
    (Event::AcknowledgeLate, 15),
    (Event::CleanStart, 1),
    (Event::Retention, 4),
    (Event::NotePositions, 6),
    (Event::ChangeMemory, 4),
    (Event::CutOff, 3),
    (Event::Reload, 10),
    (Event::MoveGroup, 6),
    (Event::Restart, 1),
    (Event::Crash, 1),
    (Event::Settle, 1),
];

/// Returns a list in which each event of a run stands as often as its weight says.
fn draw_events(rng: &mut Rng) -> Vec<Event> {
    let mut kinds = COMMON.to_vec();
    for kind in OPTIONAL {
        if rng.u8(..3) > 0 {
            kinds.push(kind);
        }
    }
    // Short memory merges spans, and in a merged span a job counts as removed if it was finished
    // late or at another gateway.
    if rng.bool() {
        kinds.retain(|(event, _)| *event != Event::ChangeMemory);
    } else {
        kinds.retain(|(event, _)| !matches!(event, Event::AcknowledgeLate | Event::MoveGroup));
    }
    let mut events = Vec::new();
    for (event, weight) in kinds {
        let weight = rng.u32(weight.div_ceil(3)..=weight * 2);
        events.extend(std::iter::repeat_n(event, weight as usize));
    }
    events
}

/// The MQTT topics of the messages that are published together.
fn draw_batch(rng: &mut Rng) -> Vec<u8> {
    let count = rng.usize(1..=3);
    (0..count).map(|_| rng.u8(..MQTT_TOPICS)).collect()
}

fn draw_settings(rng: &mut Rng) -> Settings {
    Settings {
        is_group: rng.u8(..3) == 0,
        mqtt_topics: rng.u8(1..1 << MQTT_TOPICS),
        window: rng.usize(1..=4),
        messages_max: [4, 12, u64::MAX, u64::MAX][rng.usize(..4)],
    }
}

fn handle(gateway: &mut Gateway, event: Event, session: usize, rng: &mut Rng) {
    match event {
        Event::Publish => gateway.log.publish(&draw_batch(rng)),
        Event::PublishElsewhere => gateway.log.publish_elsewhere(&draw_batch(rng)),
        Event::CommitSpooled => _ = gateway.log.commit_spooled(),
        Event::DispatchFrame => _ = gateway.dispatch_frame(rng),
        Event::DispatchSpool => gateway.dispatch_spool(rng),
        Event::Connect => gateway.connect(session),
        Event::Disconnect => gateway.disconnect(session),
        Event::Send => gateway.send(session),
        Event::SendNewest => gateway.send_newest(session),
        Event::Acknowledge => gateway.acknowledge(session, rng),
        Event::AcknowledgeLate => gateway.acknowledge_late(session),
        Event::CleanStart => gateway.clean_start(session, rng),
        Event::Retention => {
            let to = rng.u64(..=gateway.dispatcher.frame);
            gateway.remove(TOPICS[rng.usize(..TOPICS.len())], to);
        }
        Event::Count => _ = gateway.count(rng.bool()),
        Event::NotePositions => gateway.note_positions(),
        Event::ChangeMemory => {
            let levels = [Memory::Plenty, Memory::Short, Memory::Changing];
            gateway.memory = levels[rng.usize(..levels.len())];
        }
        Event::CutOff => gateway.log.cut_off(),
        Event::Heal => gateway.log.heal(),
        Event::Reload => gateway.reload(session),
        Event::MoveGroup => gateway.move_group(session, rng),
        Event::Restart => gateway.restart(rng),
        Event::Crash => gateway.crash(rng),
        Event::Settle => {
            gateway.settle(rng);
            gateway.oracle.check(&gateway.log);
        }
    }
}

fn simulate(seed: u64, is_printed: bool) {
    let mut rng = Rng::with_seed(seed);
    let events = draw_events(&mut rng);
    let settings: [Settings; SESSIONS] = std::array::from_fn(|_| draw_settings(&mut rng));
    let mut gateway = Gateway::new(&settings);
    let mut is_quiet = false;
    for _ in 0..rng.usize(EVENTS / 8..=EVENTS) {
        let event = events[rng.usize(..events.len())];
        // Publishers pause, because a steady flow would soon replace an old state.
        if rng.u8(..60) == 0 {
            is_quiet = !is_quiet;
        }
        if is_quiet && matches!(event, Event::Publish | Event::PublishElsewhere) {
            continue;
        }
        let session = rng.usize(..SESSIONS);
        handle(&mut gateway, event, session, &mut rng);
        if is_printed {
            println!("{event:?} {session}: {gateway}");
        }
    }
    handle(&mut gateway, Event::Settle, 0, &mut rng);
}

fn run_seeds(count: u64, simulate: fn(u64, bool)) {
    let seeds = test_support::seeds(count);
    let is_printed = seeds.end - seeds.start == 1;
    let fails = |seed: &u64| std::panic::catch_unwind(|| simulate(*seed, is_printed)).is_err();
    let failed: Vec<_> = seeds.filter(fails).take(8).collect();
    assert!(failed.is_empty(), "repeat one of {failed:?} with EDGE_SEED");
}

#[test]
fn each_message_is_delivered_or_counted_and_the_newest_state_comes_last() {
    run_seeds(SEEDS, simulate);
}
