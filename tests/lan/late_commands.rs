//! A gateway that was cut off brings an old command, and each gate still ends on the newest one.
//!
//! In every test gw2 is cut off, and gw1 goes on alone.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::plant::Plant;
use crate::sessions::site::{flush, wait_until_ready};
use test_support::gateways::{AGREED, leads, members};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, End, Hello, Packet};
use test_support::{eventually, proved, wait_until};

const GATE: &str = "yard/gate";
const MARK: &str = "yard/mark";

/// Longer than the gateways' estimates of the site time differ.
const LATER: Duration = Duration::from_millis(500);
/// The log can date an acknowledgement so much too late, if its link is slow when it returns.
const RECEIPT_ERROR_MAX: Duration = Duration::from_secs(1);
/// The position of a session reaches the log within this time, and so does a repeat its client.
const QUIET: Duration = Duration::from_secs(3);

/// A subscriber that takes the other gateway when its connection is closed.
struct Gate {
    hello: Hello,
    place: u8,
    client: Option<Client>,
    /// The payloads that it has got, without the marks.
    got: Vec<String>,
}

impl Gate {
    fn at(place: u8, hello: Hello) -> Gate {
        let mut client = Client::connect(Lan::door(place), &hello);
        client.subscribe(&[("yard/#", 1)]);
        Gate {
            hello,
            place,
            client: Some(client),
            got: Vec::new(),
        }
    }

    fn persistent(place: u8, id: &str) -> Gate {
        Gate::at(place, Hello::v3(id).persistent())
    }

    /// Connects to a gateway, and returns the old connection, which is still open.
    fn go_to(&mut self, place: u8) -> Option<Client> {
        let (client, has_session) = eventually("a CONNACK", AGREED, || {
            Client::try_resume(Lan::door(place), &self.hello).ok()
        });
        assert!(has_session, "{} at gw{place}", self.hello.id);
        self.place = place;
        self.client.replace(client)
    }

    /// Waits until the gateway has its acknowledgements.
    fn confirm(&mut self) {
        assert!(self.client.as_mut().unwrap().is_alive());
    }

    fn leave(&mut self) {
        self.confirm();
        self.client.take().unwrap().disconnect();
    }

    /// Acknowledges the next message, and returns its payload.
    fn next(&mut self, time: Duration) -> Option<String> {
        loop {
            let client = self.client.as_mut().unwrap();
            match client.next(time) {
                Ok(Packet::Publish {
                    topic,
                    payload,
                    qos,
                    id,
                    ..
                }) => {
                    (qos == 1).then(|| client.ack(0x40, id));
                    let payload = String::from_utf8(payload).unwrap();
                    self.got.extend((topic != MARK).then(|| payload.clone()));
                    return Some(payload);
                }
                Ok(_) => {}
                Err(End::Closed) => _ = self.go_to(3 - self.place),
                Err(End::Silent) => return None,
            }
        }
    }

    #[track_caller]
    fn read_until(&mut self, payload: &str) {
        while let Some(next) = self.next(AGREED / 2) {
            if next == payload {
                return;
            }
        }
        let id = &self.hello.id;
        panic!("{id} lacks {payload} after {:?}", self.got);
    }

    /// Reads past the mark of [`reunite`] until nothing more comes. A last message that is not the
    /// `newest` gets more time to be corrected.
    fn read_to_end(&mut self, newest: &str) {
        self.read_until("mark");
        let gives_up_at = Instant::now() + AGREED / 4;
        let is_wrong = |gate: &Gate| gate.got.last().is_none_or(|last| last != newest);
        while self.next(QUIET).is_some() || (is_wrong(self) && Instant::now() < gives_up_at) {}
    }
}

/// A pair, in whose network of clients this thread is from now on.
fn pair() -> Plant {
    let mut plant = Plant::new(2, "");
    wait_until_ready(&mut plant);
    plant.lan.entrance(CLIENTS)();
    plant
}

/// Cuts gw2 off, once its log has all that has happened so far.
fn separate(plant: &mut Plant) {
    flush(plant);
    plant.cut_off(2);
    // A client that comes before then is served provisionally, and may be disconnected.
    wait_until("gw1 goes on alone", AGREED, || {
        let first = plant.gateway(1);
        let is_alone = members(first).iter().any(|it| it["votes"] == false);
        is_alone && leads(first) && !leads(plant.gateway(2))
    });
}

/// Ends the cut, and publishes a mark behind all that has waited in the spool.
fn reunite(plant: &mut Plant) {
    sleep(QUIET);
    plant.rejoin(2);
    flush(plant);
    panel(1).publish_acked(MARK, b"mark");
}

fn panel(place: u8) -> Client {
    Client::connect(Lan::door(place), &Hello::v3(""))
}

/// What the subscribers have got of an OPEN from the spool of gw2, and of a later CLOSE at gw1.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// It has acknowledged OPEN at gw2, and has then moved to gw1.
    moved: String,
    /// These two were at gw1 all the time.
    persistent: String,
    clean: String,
    /// The last command of a session that was offline until the end.
    absent: String,
}

fn open_from_a_spool_and_close(is_retained: bool) {
    let command = |place, payload: &str| match is_retained {
        true => panel(place).retain_acked(GATE, payload.as_bytes()),
        false => panel(place).publish_acked(GATE, payload.as_bytes()),
    };
    let mut plant = pair();
    let mut moved = Gate::persistent(2, "moved");
    let mut persistent = Gate::persistent(1, "persistent");
    let mut clean = Gate::at(1, Hello::v3("clean"));
    let mut absent = Gate::persistent(1, "absent");
    absent.leave();
    separate(&mut plant);
    command(2, "OPEN");
    moved.read_until("OPEN");
    moved.confirm();

    // When the shared address moves, its old gateway sees no end of the connection.
    let _old_connection = moved.go_to(1);
    sleep(LATER + RECEIPT_ERROR_MAX);
    command(1, "CLOSE");
    for gate in [&mut moved, &mut persistent, &mut clean] {
        gate.read_until("CLOSE");
    }
    reunite(&mut plant);
    absent.go_to(1);
    let mut gates = [moved, persistent, clean, absent];
    std::thread::scope(|scope| {
        for gate in &mut gates {
            scope.spawn(|| gate.read_to_end("CLOSE"));
        }
    });

    let [moved, persistent, clean, absent] = gates.map(|gate| gate.got);
    let outcome = Outcome {
        moved: moved.join(" "),
        persistent: persistent.join(" "),
        clean: clean.join(" "),
        absent: absent.last().unwrap().clone(),
    };
    let expected = Outcome {
        moved: "OPEN CLOSE".to_owned(),
        persistent: "CLOSE OPEN CLOSE".to_owned(),
        clean: "CLOSE OPEN CLOSE".to_owned(),
        absent: "CLOSE".to_owned(),
    };
    assert_eq!(outcome, expected);
}

#[test]
fn a_command_from_a_spool_does_not_undo_a_newer_one() {
    open_from_a_spool_and_close(false);
    proved!("a gate ends on the newest command, although an older one enters the log behind it");
}

#[test]
fn a_retained_command_from_a_spool_does_not_undo_a_newer_one() {
    open_from_a_spool_and_close(true);
}

#[test]
fn late_readings_reach_those_who_lack_them_and_the_newest_follows_once() {
    let mut plant = pair();
    let mut historian = Gate::persistent(1, "historian");
    separate(&mut plant);
    let mut scale = panel(2);
    for reading in ["1", "2", "3"] {
        scale.publish_acked("yard/weight", reading.as_bytes());
    }
    scale.publish_acked("yard/wind", b"calm");
    sleep(LATER);
    panel(1).publish_acked("yard/weight", b"4");
    historian.read_until("4");
    reunite(&mut plant);
    historian.read_to_end("4");
    let (wind, weights): (Vec<_>, Vec<_>) = historian.got.iter().partition(|one| *one == "calm");
    assert_eq!(weights, ["4", "1", "2", "3", "4"]);
    assert_eq!(wind, ["calm"]);
}

/// A gate has had both commands at gw1. Then gw2, whose log has only the first, repeats that one.
fn gate_that_went_back(plant: &mut Plant, [first, second]: [&str; 2]) -> Gate {
    let mut gate = Gate::persistent(2, "gate");
    gate.leave();
    panel(1).publish_acked(GATE, first.as_bytes());
    separate(plant);
    gate.go_to(1);
    panel(1).publish_acked(GATE, second.as_bytes());
    gate.read_until(second);
    gate.leave();
    sleep(QUIET);
    gate.go_to(2);
    gate.read_until(first);
    gate.confirm();
    assert_eq!(gate.got, [first, second, first]);
    gate
}

#[test]
fn a_gate_that_was_sent_an_old_command_gets_the_newest_at_its_next_server() {
    let mut plant = pair();
    let mut gate = gate_that_went_back(&mut plant, ["OPEN", "CLOSE"]);
    reunite(&mut plant);
    gate.read_to_end("CLOSE");
    assert_eq!(gate.got, ["OPEN", "CLOSE", "OPEN", "CLOSE"]);
}

#[test]
fn a_gate_that_returns_is_not_sent_a_command_that_is_no_longer_the_newest() {
    let mut plant = pair();
    let mut gate = gate_that_went_back(&mut plant, ["STOP", "OPEN"]);
    plant.rejoin(2);
    flush(&mut plant);
    gate.go_to(1);
    panel(1).publish_acked(GATE, b"CLOSE");
    gate.read_until("CLOSE");
    gate.leave();
    sleep(QUIET);
    let before = gate.got.len();

    gate.go_to(2);
    panel(1).publish_acked(MARK, b"mark");
    gate.read_to_end("CLOSE");
    assert_eq!(
        gate.got[before..],
        [""; 0],
        "after {:?}",
        &gate.got[..before]
    );
}
