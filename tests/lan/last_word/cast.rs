//! The clients of the trial, and their topics. All of them publish and subscribe at QoS 1.

use test_support::mqtt::Hello;

/// The first levels of the topics. Commands are not retained, and the two others are.
pub const COMMANDS: &str = "command/";
pub const STATES: &str = "state/";
pub const STATUS: &str = "status/";
/// Each will begins with this word.
pub const OFFLINE: &str = "offline";

/// Each publisher has so many topics with commands, and as many with states.
const TOPICS: usize = 3;
/// The MQTT 5 property Session Expiry Interval, with a value of one day.
const KEPT_FOR_A_DAY: [u8; 5] = [0x11, 0, 1, 0x51, 0x80];

#[derive(Clone, Debug)]
pub struct Profile {
    pub name: String,
    pub role: Role,
    pub session: Session,
    pub version: u8,
    /// Whether it drops its connection every few seconds of a round.
    pub is_restless: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Publisher,
    /// It subscribes to everything, unless its session is present.
    Subscriber,
    /// It subscribes to everything in each connection.
    Resubscriber,
    /// It has a retained will, and publishes a retained birth in each connection.
    Machine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Session {
    /// Its name is its client id, as in `Clean`.
    Persistent,
    Clean,
    /// A clean session under a new client id in each connection.
    RandomId,
    EmptyId,
}

/// The clients that live through all rounds.
pub fn residents() -> Vec<Profile> {
    use Role::*;
    use Session::*;
    let steady = [
        ("panel", Publisher, Clean, 4),
        ("script", Publisher, EmptyId, 4),
        ("gate", Subscriber, Persistent, 4),
        ("display", Subscriber, Clean, 5),
        ("monitor", Subscriber, EmptyId, 4),
        ("press", Machine, Persistent, 4),
        ("flows", Machine, RandomId, 4),
        ("webapp", Machine, EmptyId, 4),
    ];
    let restless = [
        ("controller", Publisher, Persistent, 5),
        ("phone", Publisher, RandomId, 4),
        ("valve", Subscriber, Persistent, 4),
        ("heater", Subscriber, Persistent, 5),
        ("screen", Resubscriber, Persistent, 5),
        ("browser", Subscriber, RandomId, 4),
        ("plug", Machine, Clean, 4),
        ("robot", Machine, RandomId, 5),
    ];
    let steady = steady.map(|row| Profile::new(row, false));
    let restless = restless.map(|row| Profile::new(row, true));
    steady.into_iter().chain(restless).collect()
}

/// A persistent subscriber with a random id, which stays for one round.
pub fn guest(rng: &mut fastrand::Rng) -> Profile {
    let name = format!("guest-{:08x}", rng.u32(..));
    let row = (&*name, Role::Subscriber, Session::Persistent, rng.u8(4..=5));
    Profile::new(row, rng.bool())
}

/// A machine that dies in its round.
pub fn mortal(rng: &mut fastrand::Rng, round: u32) -> Profile {
    use Session::*;
    let name = format!("mortal-{round}");
    let session = [Persistent, Clean, RandomId, EmptyId][rng.usize(..4)];
    Profile::new((&name, Role::Machine, session, rng.u8(4..=5)), rng.bool())
}

impl Profile {
    fn new(row: (&str, Role, Session, u8), is_restless: bool) -> Profile {
        let (name, role, session, version) = row;
        Profile {
            name: name.to_owned(),
            role,
            session,
            version,
            is_restless,
        }
    }

    pub fn subscribes(&self) -> bool {
        matches!(self.role, Role::Subscriber | Role::Resubscriber)
    }

    pub fn is_persistent(&self) -> bool {
        self.session == Session::Persistent
    }

    /// The topics of its commands and states, on which nobody else publishes.
    pub fn topics(&self) -> Vec<String> {
        if self.role != Role::Publisher {
            return Vec::new();
        }
        let of_kind = |kind| (1..=TOPICS).map(move |nth| format!("{kind}{}/{nth}", self.name));
        [COMMANDS, STATES].into_iter().flat_map(of_kind).collect()
    }

    pub fn status_topic(&self) -> String {
        format!("{STATUS}{}", self.name)
    }

    /// The old connection of a steady client outlasts most faults, so that its will comes late.
    pub fn keep_alive_s(&self) -> u16 {
        if self.is_restless { 4 } else { 10 }
    }

    /// The CONNECT of the attempt with this number.
    pub fn hello(&self, attempt: usize) -> Hello {
        let name = &self.name;
        let (id, will) = match self.session {
            Session::Persistent => (name.clone(), OFFLINE.to_owned()),
            // Its will differs in each connection, as one with a time does.
            Session::Clean => (name.clone(), format!("{OFFLINE} {attempt}")),
            Session::RandomId => {
                let id = format!("{name}-{:08x}", fastrand::u32(..));
                (id, OFFLINE.to_owned())
            }
            Session::EmptyId => (String::new(), OFFLINE.to_owned()),
        };
        let mut hello = Hello::in_version(self.version, &id);
        hello.keep_alive_s = self.keep_alive_s();
        if self.is_persistent() {
            hello = hello.persistent();
            hello.properties = KEPT_FOR_A_DAY.into();
        }
        if self.role == Role::Machine {
            hello = hello.will(&self.status_topic(), &will, 1, true);
        }
        hello
    }
}
