//! A list of the clients that recently left a door or were refused by it, with the reasons.
//!
//! The list is held in memory only. Refusals and departures are each guaranteed half of it, so that
//! a flood of one kind does not evict the other.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::Mutex;

use base::{lock, wall_ms};

/// The maximum length of the list.
pub const DEPARTURES_MAX: usize = 500;

/// The length at which a client id, user name or address is truncated. Reasons have their own
/// limit.
const NAME_BYTES_MAX: usize = 128;
const REASON_BYTES_MAX: usize = 320;

/// A client that left or was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    /// The wall-clock time of the event. For merged events, that of the latest one.
    pub time_ms: i64,
    /// The client's id, or empty if the client never sent one.
    pub client: String,
    /// The client's user. For a refusal, this is the unverified name that the client gave.
    pub user: Option<String>,
    /// The client's network address, or the path of its serial port or socket.
    pub address: String,
    /// A human-readable reason.
    pub reason: String,
    /// Whether the client was never let in.
    pub is_refusal: bool,
    /// How many identical events from one host were merged into this entry.
    pub count: u64,
}

impl Departure {
    /// Creates an entry with the current time. Overlong texts are truncated and end with `…`.
    pub fn new(
        client: &[u8],
        user: Option<&[u8]>,
        address: &dyn Display,
        reason: &dyn Display,
    ) -> Departure {
        Departure {
            time_ms: wall_ms(),
            client: truncate(client, NAME_BYTES_MAX),
            user: user.map(|user| truncate(user, NAME_BYTES_MAX)),
            address: truncate(address.to_string().as_bytes(), NAME_BYTES_MAX),
            reason: truncate(reason.to_string().as_bytes(), REASON_BYTES_MAX),
            is_refusal: false,
            count: 1,
        }
    }

    /// Marks the client as one that was refused.
    pub fn refused(mut self) -> Departure {
        self.is_refusal = true;
        self
    }

    /// Whether this is a repeat of `other`. The port is ignored, because each attempt uses a new
    /// one.
    fn repeats(&self, other: &Departure) -> bool {
        self.client == other.client
            && self.user == other.user
            && host(&self.address) == host(&other.address)
            && self.reason == other.reason
    }
}

fn host(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => address,
    }
}

fn truncate(text: &[u8], bytes_max: usize) -> String {
    let Some(prefix) = text.get(..bytes_max).filter(|_| text.len() > bytes_max) else {
        return String::from_utf8_lossy(text).into_owned();
    };
    let prefix = String::from_utf8_lossy(prefix);
    format!("{}…", prefix.trim_end_matches(char::REPLACEMENT_CHARACTER))
}

/// The newest departures of one door.
#[derive(Debug, Default)]
pub struct Departures(Mutex<Lists>);

/// The departures and the refusals, each oldest first. Entries are numbered in order of arrival
/// across both lists.
#[derive(Debug, Default)]
struct Lists {
    departed: VecDeque<(u64, Departure)>,
    refused: VecDeque<(u64, Departure)>,
    last_number: u64,
}

impl Departures {
    /// Adds an entry, or merges it with an identical one. If the list is full, the oldest entry of
    /// the more frequent kind is dropped.
    pub fn note(&self, departure: Departure) {
        lock(&self.0).push(departure);
    }

    /// Returns all entries, newest first.
    pub fn newest(&self) -> Vec<Departure> {
        let lists = lock(&self.0);
        let mut all = Vec::from_iter(lists.departed.iter().chain(&lists.refused).cloned());
        drop(lists);
        all.sort_by_key(|(number, _)| std::cmp::Reverse(*number));
        all.into_iter().map(|(_, departure)| departure).collect()
    }
}

impl Lists {
    fn push(&mut self, mut departure: Departure) {
        self.last_number += 1;
        let list = if departure.is_refusal {
            &mut self.refused
        } else {
            &mut self.departed
        };
        let equal = list.iter().rposition(|(_, it)| departure.repeats(it));
        let earlier = equal.and_then(|at| list.remove(at));
        departure.count += earlier.map_or(0, |(_, earlier)| earlier.count);
        list.push_back((self.last_number, departure));
        if self.departed.len() + self.refused.len() > DEPARTURES_MAX {
            match self.refused.len() > self.departed.len() {
                true => self.refused.pop_front(),
                false => self.departed.pop_front(),
            };
        }
    }
}

/// Truncates a newest-first list to [`DEPARTURES_MAX`]. As in a door's own list, refusals and
/// departures are each guaranteed half.
pub fn keep_newest<T>(list: &mut Vec<T>, is_refusal: impl Fn(&T) -> bool) {
    let refusals = list.iter().filter(|one| is_refusal(one)).count();
    let remaining = |others: usize| DEPARTURES_MAX - others.min(DEPARTURES_MAX / 2);
    let mut remaining = [remaining(refusals), remaining(list.len() - refusals)];
    list.retain(|one| {
        let remaining = &mut remaining[usize::from(is_refusal(one))];
        remaining
            .checked_sub(1)
            .map(|less| *remaining = less)
            .is_some()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(number: usize, address: &str) -> Departure {
        Departure::new(number.to_string().as_bytes(), None, &address, &"a reason")
    }

    #[test]
    fn a_flood_of_one_kind_leaves_the_other_half_of_the_list() {
        for (early, floods_with_refusals) in [(3, true), (900, true), (3, false), (900, false)] {
            let (departures, mut all) = (Departures::default(), Vec::new());
            for number in 0..early + 2000 {
                let mut one = client(number, "10.0.0.1:1");
                one.is_refusal = (number >= early) == floods_with_refusals;
                all.insert(0, one.clone());
                departures.note(one);
            }
            let kept = departures.newest();
            assert_eq!((kept.len(), &kept[0]), (DEPARTURES_MAX, &all[0]));
            let others = kept
                .iter()
                .filter(|it| it.is_refusal != floods_with_refusals);
            assert_eq!(others.count(), early.min(250));
            keep_newest(&mut all, |it| it.is_refusal);
            assert_eq!(all, kept);
        }
    }

    #[test]
    fn equal_refusals_of_one_host_are_one_entry() {
        let departures = Departures::default();
        for address in ["[::1]:1", "[::2]:1", "[::1]:2", "[::1]:3"] {
            departures.note(client(7, address).refused());
        }
        let kept = departures.newest();
        let counts = Vec::from_iter(kept.iter().map(|it| (&*it.address, it.count)));
        assert_eq!(counts, [("[::1]:3", 3), ("[::2]:1", 1)]);
    }

    #[test]
    fn many_twins_that_throw_each_other_out_are_one_entry_each() {
        let departures = Departures::default();
        for port in 0..1000 {
            departures.note(client(port % 100, &format!("10.0.0.1:{port}")));
        }
        let counts = Vec::from_iter(departures.newest().iter().map(|it| it.count));
        assert_eq!(counts, [10; 100]);
    }

    #[test]
    fn long_texts_are_cut_between_letters() {
        let long = "€".repeat(20_000);
        let one = Departure::new(long.as_bytes(), Some(long.as_bytes()), &"a", &long);
        assert_eq!(one.client, "€".repeat(42) + "…");
        assert_eq!(one.user, Some(one.client));
        assert_eq!(one.reason, "€".repeat(106) + "…");
    }
}
