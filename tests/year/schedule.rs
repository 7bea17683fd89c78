//! The events of a year, drawn from a seed. Pure: the world carries them out.
//!
//! Every year has each incident twice: once while the uplinks work, and once in an outage. It
//! also has each trouble of links and servers once, and each way in which a gateway misses
//! commands. Twice the gateways' files differ for weeks.

use fastrand::Rng;

use self::Event::*;
use crate::streams::Reader;

/// Something that happens to a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// So many hours pass.
    Hours(u32),
    /// The links of these uplinks fail.
    Outage(Uplinks),
    LinksReturn,
    /// A picture crosses slow links that have a large buffer.
    SlowLinks,
    /// Slow links are cut again and again before a picture has crossed them.
    FlappingLinks,
    /// The servers of all uplinks take bytes and answer nothing for some seconds.
    BusyServer,
    /// An empty server takes the place of the Kafka cluster and the MQTT broker.
    NewServer,
    /// A camera sends enough to span several slices.
    Burst,
    /// A meter sends more than the log can hold within one window of its rule, and then a camera.
    Flood,
    /// These machines lose their power.
    PowerCut(Whom),
    /// This gateway acknowledges messages, and in the next moment all machines lose their power,
    /// the referee and the panel included.
    Blackout(Whom),
    /// The machines boot one by one after a blackout, while clients already use the first one.
    PowerReturns(First),
    /// These gateways are stopped, and their machines stay on.
    Stop(Whom),
    /// All gateways that do not run are started, after a boot where the power was cut.
    Start,
    /// The gateway that does not run misses commands and pictures. Then it starts, and clients
    /// come to it at once.
    ReturnFarBehind(Port),
    /// The cable of this gateway is out for longer than a keep-alive, and clients change sides.
    CableOut(Whom),
    /// The gateway that does not run gets a new card, in a machine that has been up for so many
    /// days. A single gateway is restored from a backup, and a member of a site is replaced.
    NewCard(u32),
    /// The keys of the uplinks and of the rule change, so that these start again.
    Reload,
    /// The same as a trial that is kept.
    KeptTrial,
    /// A trial of five minutes cuts all uplinks off.
    BadTrial,
    /// The file of that trial, which is over, is put right.
    FileRepaired,
    /// The section of this uplink is deleted from every file but the leader's.
    FilesDiffer(Reader),
    FilesAgree,
    /// The date of these machines is ahead by so many hours, or behind.
    WrongDate(Whom, i64),
    /// The machines without power will boot in 1970.
    DateLost,
    RightDate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    Leader,
    /// One of the followers, or a single gateway.
    Follower,
    All,
}

/// The gateway that boots first after a blackout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum First {
    /// The one that acknowledged the last messages.
    Same,
    Other,
}

/// The switch port of a gateway that returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Forwards,
    /// The gateway reaches its site only after clients have subscribed.
    ForwardsLate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uplinks {
    /// The Kafka uplink and the webhook.
    Kafka,
    /// The MQTT uplink and the archive.
    Mqtt,
    Both,
}

/// The events of an incident. The last one ends it, and an outage may end just before that.
type Incident = fn(&mut Rng) -> Vec<Event>;

const INCIDENTS: &[Incident] = &[
    |rng| blackout(rng, First::Same),
    |rng| vec![Stop(Whom::All), weeks(rng), Start],
    |rng| vec![PowerCut(Whom::Leader), hours_to_days(rng), Start],
    |rng| vec![Stop(Whom::Leader), hours_to_days(rng), Start],
    |rng| {
        let uptime_days = rng.u32(30..400);
        vec![Stop(Whom::Leader), hours_to_days(rng), NewCard(uptime_days)]
    },
    |rng| vec![pick(rng, [Reload, KeptTrial])],
    |rng| match rng.bool() {
        true => vec![BadTrial, Hours(1), FileRepaired],
        false => vec![BadTrial, PowerCut(Whom::All), Start, FileRepaired],
    },
    |rng| wrong_date(rng, [3, 30 * 24, 10 * 365 * 24]),
    |rng| wrong_date(rng, [-1, -10 * 24, -30 * 24]),
    |rng| {
        let (off, on) = (hours_to_days(rng), hours_to_days(rng));
        vec![PowerCut(Whom::All), off, DateLost, Start, on, RightDate]
    },
    |_| vec![Flood],
];

const YEAR_HOURS: u32 = 365 * 24;

/// The events of one year, or of a little more.
pub fn year(seed: u64) -> Vec<Event> {
    let rng = &mut Rng::with_seed(seed);
    let mut episodes = Vec::new();
    for incident in INCIDENTS {
        let (mut calm, troubled) = (incident(rng), incident(rng));
        calm.push(hours_to_days(rng));
        episodes.extend([calm, in_outage(rng, troubled)]);
    }
    // Whatever else is drawn, one backlog outlasts the retention while the site runs.
    let (first, second) = (Hours(rng.u32(100..160)), Hours(rng.u32(100..160)));
    let both = Outage(Uplinks::Both);
    episodes.push(vec![both, Burst, first, second, LinksReturn, Hours(12)]);
    episodes.push(blackout(rng, First::Other));
    // The log treats `[central]` unlike every other uplink, so each year tries both kinds.
    let other = pick(rng, [Reader::Cloud, Reader::Archive, Reader::Webhook]);
    episodes.extend([Reader::Central, other].map(|uplink| differing_files(rng, uplink)));
    while hours_of(&episodes.concat()) < YEAR_HOURS {
        episodes.push(vec![weeks(rng)]);
    }
    rng.shuffle(&mut episodes);
    for trouble in [SlowLinks, FlappingLinks, BusyServer, NewServer] {
        episodes.insert(rng.usize(..=episodes.len()), vec![trouble]);
    }
    for absence in absences(rng) {
        episodes.insert(rng.usize(..=episodes.len()), absence);
    }
    episodes.concat()
}

fn in_outage(rng: &mut Rng, mut incident: Vec<Event>) -> Vec<Event> {
    let uplinks = [Uplinks::Both, Uplinks::Both, Uplinks::Kafka, Uplinks::Mqtt];
    let mut events = vec![Outage(pick(rng, uplinks)), Burst, hours_to_weeks(rng)];
    let ends_first = incident.len() > 1 && rng.u8(..3) == 0;
    incident.insert(incident.len() - usize::from(ends_first), LinksReturn);
    if !ends_first {
        incident.insert(incident.len() - 1, Hours(rng.u32(1..24)));
    }
    events.extend(incident);
    events
}

fn blackout(rng: &mut Rng, first: First) -> Vec<Event> {
    let whom = pick(rng, [Whom::Leader, Whom::Follower]);
    vec![Blackout(whom), hours_to_weeks(rng), PowerReturns(first)]
}

/// The ways in which a gateway misses commands. The last hour brings the wills that are late.
fn absences(rng: &mut Rng) -> [Vec<Event>; 3] {
    let [stopped, rebooted, cut_off] = [(); 3].map(|()| pick(rng, [Whom::Leader, Whom::Follower]));
    let [at_once, late] = [Port::Forwards, Port::ForwardsLate].map(ReturnFarBehind);
    [
        vec![Stop(stopped), at_once, Hours(1)],
        vec![PowerCut(rebooted), late, Hours(1)],
        vec![CableOut(cut_off), Hours(1)],
    ]
}

/// A gateway whose file lacks an uplink takes over, and leads for longer than the retention.
fn differing_files(rng: &mut Rng, uplink: Reader) -> Vec<Event> {
    let failure = pick(rng, [Stop(Whom::Leader), PowerCut(Whom::Leader)]);
    vec![FilesDiffer(uplink), failure, Start, weeks(rng), FilesAgree]
}

fn wrong_date(rng: &mut Rng, errors_h: [i64; 3]) -> Vec<Event> {
    let wrong = WrongDate(pick(rng, [Whom::Leader, Whom::All]), pick(rng, errors_h));
    match rng.bool() {
        true => vec![wrong, RightDate],
        false => vec![wrong, hours_to_days(rng), RightDate],
    }
}

/// Less than the seven days after which things expire.
fn hours_to_days(rng: &mut Rng) -> Event {
    Hours(rng.u32(1..160))
}

fn weeks(rng: &mut Rng) -> Event {
    Hours(rng.u32(8 * 24..30 * 24))
}

fn hours_to_weeks(rng: &mut Rng) -> Event {
    match rng.u8(..3) {
        0 => weeks(rng),
        _ => hours_to_days(rng),
    }
}

fn pick<T: Copy, const N: usize>(rng: &mut Rng, among: [T; N]) -> T {
    among[rng.usize(..N)]
}

fn hours_of(events: &[Event]) -> u32 {
    let hours = |event: &Event| match event {
        Hours(hours) => *hours,
        _ => 0,
    };
    events.iter().map(hours).sum()
}
