//! Rate limits and penalties for misbehaving clients. The tables are bounded in size and do no I/O.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};

/// A token bucket for each address, which allows a burst and refills over time.
#[derive(Debug)]
pub struct Allowance {
    /// The time to refill one token. 0 means no limit.
    token_ns: u64,
    /// The time to refill an empty bucket.
    burst_ns: u64,
    /// For each address, the time at which its bucket is full again.
    full_ns: HashMap<IpAddr, u64>,
}

/// The burst size for new connections, in seconds' worth of the allowed rate.
const BURST_S: u64 = 50;
/// How many wrong passwords are allowed in a burst. After that, one is allowed every `GUESS_NS`.
const GUESSES_MAX: u64 = 20;
const GUESS_NS: u64 = 3 * SECOND_NS;

const SECOND_NS: u64 = 1_000_000_000;
const MS_NS: u64 = 1_000_000;

impl Allowance {
    /// Creates a limit of `per_s_max` new connections per second, with a burst of fifty times as
    /// many. 0 means no limit.
    ///
    /// After a power cut all devices of a plant reconnect together, often from one address. At 100
    /// per second, for example, 5,000 are admitted at once, and then 100 each second.
    pub fn arrivals(per_s_max: u64) -> Self {
        let token_ns = SECOND_NS.checked_div(per_s_max).unwrap_or_default();
        Allowance::new(token_ns, BURST_S * SECOND_NS)
    }

    /// Creates the limit on wrong passwords. A token is taken before the check and refunded if the
    /// password was correct, so a client cannot escape the count by hanging up.
    pub fn guesses() -> Self {
        Allowance::new(GUESS_NS, GUESSES_MAX * GUESS_NS)
    }

    fn new(token_ns: u64, burst_ns: u64) -> Self {
        Allowance {
            token_ns,
            burst_ns,
            full_ns: HashMap::new(),
        }
    }

    /// Takes a token for an address, and returns whether one was available. A refused attempt costs
    /// nothing.
    pub fn take(&mut self, now_ms: u64, address: IpAddr) -> bool {
        let (now_ns, network) = (now_ms.saturating_mul(MS_NS), network(address));
        if self.full_ns.len() >= CLIENTS_MAX && !self.full_ns.contains_key(&network) {
            self.full_ns.retain(|_, full_ns| *full_ns > now_ns);
            if self.full_ns.len() >= CLIENTS_MAX {
                self.full_ns.clear();
            }
        }
        let full_ns = self.full_ns.entry(network).or_default();
        let new_full_ns = now_ns.max(*full_ns).saturating_add(self.token_ns);
        let is_allowed = new_full_ns <= now_ns.saturating_add(self.burst_ns);
        if is_allowed {
            *full_ns = new_full_ns;
        }
        is_allowed
    }

    /// Refunds the last charge to an address.
    pub fn give_back(&mut self, address: IpAddr) {
        if let Some(full_ns) = self.full_ns.get_mut(&network(address)) {
            *full_ns = full_ns.saturating_sub(self.token_ns);
        }
    }
}

/// Maps an IPv6 address to its /64 network, because one machine can use all of that. An IPv4
/// address is unchanged.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// Computes how long to delay closing the connection of a client that keeps repeating a permanently
/// refused request.
///
/// The first refusal causes no delay. Further ones cause one, two, four seconds and so on, up to
/// the limit.
pub struct Penalties {
    hold_ms_max: u64,
    /// Each client's number of refusals and the time of the last one. The key is a hash, because a
    /// client id may have 65,535 bytes.
    by_client: HashMap<u64, (u32, u64)>,
    hasher: RandomState,
}

/// The most clients that a table remembers.
const CLIENTS_MAX: usize = 4096;
/// A client's count is reset after this long without a refusal.
const FORGET_MS: u64 = 600_000;

impl Penalties {
    /// Creates an empty table whose delays are limited to `hold_ms_max`.
    pub fn new(hold_ms_max: u64) -> Self {
        Penalties {
            hold_ms_max,
            by_client: HashMap::new(),
            hasher: RandomState::new(),
        }
    }

    /// Changes the longest time for which a client is held.
    pub fn set_hold_ms_max(&mut self, hold_ms_max: u64) {
        self.hold_ms_max = hold_ms_max;
    }

    /// Records a refusal, and returns how long to delay the client for it.
    pub fn hold_ms(&mut self, now_ms: u64, client: &[u8]) -> u64 {
        let client = self.hasher.hash_one(client);
        if self.by_client.len() >= CLIENTS_MAX && !self.by_client.contains_key(&client) {
            self.by_client.clear();
        }
        let entry = self.by_client.entry(client).or_insert((0, now_ms));
        if now_ms > entry.1 + FORGET_MS {
            entry.0 = 0;
        }
        let hold_ms = match entry.0 {
            0 => 0,
            times => 1000_u64.saturating_mul(1 << (times - 1).min(16)),
        };
        *entry = (entry.0.saturating_add(1), now_ms);
        hold_ms.min(self.hold_ms_max)
    }
}

/// A token bucket that limits a client to an amount per second, with a burst of the same amount.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    per_s: u64,
    /// The time at which the bucket is full again.
    full_ns: u64,
}

impl Pace {
    /// Creates a full bucket. A rate of 0 means no limit.
    pub fn new(per_s: u64) -> Pace {
        Pace { per_s, full_ns: 0 }
    }

    /// Charges an amount, and returns for how many milliseconds nothing more should be accepted.
    pub fn take(&mut self, now_ms: u64, amount: u64) -> u64 {
        let now_ns = now_ms.saturating_mul(MS_NS);
        let cost_ns = amount.saturating_mul(SECOND_NS).checked_div(self.per_s);
        let full_ns = now_ns.max(self.full_ns);
        self.full_ns = full_ns.saturating_add(cost_ns.unwrap_or_default());
        let owed_ns = self.full_ns.saturating_sub(now_ns);
        owed_ns.saturating_sub(SECOND_NS).div_ceil(MS_NS)
    }

    /// Refunds an amount that did not arrive after all.
    pub(crate) fn give_back(&mut self, amount: u64) {
        let cost_ns = amount.saturating_mul(SECOND_NS).checked_div(self.per_s);
        self.full_ns = self.full_ns.saturating_sub(cost_ns.unwrap_or_default());
    }

    pub(crate) fn is_full(&self, now_ms: u64) -> bool {
        self.full_ns <= now_ms.saturating_mul(MS_NS)
    }
}

/// Tracks the takeovers of one client id, to detect two devices that share it and keep
/// disconnecting each other.
#[derive(Clone, Copy, Debug, Default)]
pub struct Takeovers {
    /// The times of the last two takeovers, the older one first.
    at_ms: [Option<u64>; 2],
}

/// Three takeovers within this time suggest a shared client id.
const TAKEOVERS_MS: u64 = 60_000;

impl Takeovers {
    /// Records a takeover, and returns whether it is at least the third within a minute.
    pub fn note(&mut self, now_ms: u64) -> bool {
        let [before_last, last] = self.at_ms;
        self.at_ms = [last, Some(now_ms)];
        before_last.is_some_and(|at_ms| now_ms - at_ms < TAKEOVERS_MS)
    }
}

/// Remembers recently logged refusals, so that each is logged once per client and interval.
pub struct SaidLately {
    repeat_ms: u64,
    /// When each message was last logged, keyed by a hash of the client and the message.
    by_client: HashMap<u64, u64>,
    /// The same times keyed by the message alone, for clients that do not fit into `by_client`.
    by_message: HashMap<&'static str, u64>,
    /// The earliest time at which `by_client` is next swept for expired entries.
    next_sweep_ms: u64,
    hasher: RandomState,
}

/// The most sweeps per `repeat_ms`. They are limited because each walks the whole table.
const SWEEPS_MAX: u64 = 16;

impl SaidLately {
    /// Creates a table that lets each refusal be logged once per `repeat_ms`.
    pub fn new(repeat_ms: u64) -> Self {
        SaidLately {
            repeat_ms,
            by_client: HashMap::new(),
            by_message: HashMap::new(),
            next_sweep_ms: 0,
            hasher: RandomState::new(),
        }
    }

    /// Changes the interval after which a refusal may be logged again.
    pub fn set_repeat_ms(&mut self, repeat_ms: u64) {
        self.repeat_ms = repeat_ms;
    }

    /// Whether the message `what` about `client` may be logged now. If so, it is recorded as
    /// logged.
    pub fn may_say(&mut self, now_ms: u64, client: &[u8], what: &'static str) -> bool {
        let key = self.hasher.hash_one((client, what));
        if let Some(logged_ms) = self.by_client.get_mut(&key) {
            return renew_if_due(logged_ms, now_ms, self.repeat_ms);
        }
        if self.by_client.len() >= CLIENTS_MAX && now_ms >= self.next_sweep_ms {
            self.next_sweep_ms = now_ms + self.repeat_ms / SWEEPS_MAX;
            self.by_client
                .retain(|_, logged_ms| now_ms < *logged_ms + self.repeat_ms);
        }
        if self.by_client.len() < CLIENTS_MAX {
            self.by_client.insert(key, now_ms);
            return true;
        }
        match self.by_message.get_mut(what) {
            Some(logged_ms) => renew_if_due(logged_ms, now_ms, self.repeat_ms),
            None => self.by_message.insert(what, now_ms).is_none(),
        }
    }
}

fn renew_if_due(logged_ms: &mut u64, now_ms: u64, repeat_ms: u64) -> bool {
    let is_due = now_ms >= *logged_ms + repeat_ms;
    if is_due {
        *logged_ms = now_ms;
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `count` connections may come in.
    fn entered(arrivals: &mut Allowance, now_ms: u64, address: [u8; 4], count: usize) -> usize {
        let mut may_enter = |_: &usize| arrivals.take(now_ms, address.into());
        (0..count).filter(|at| may_enter(at)).count()
    }

    #[test]
    fn a_whole_plant_behind_one_address_comes_back_at_once_and_a_flood_does_not() {
        let mut arrivals = Allowance::arrivals(100);
        let plant = [203, 0, 113, 7];
        assert_eq!(entered(&mut arrivals, 0, plant, 9000), 5000);
        assert_eq!(entered(&mut arrivals, 0, [203, 0, 113, 8], 1), 1);
        assert_eq!(entered(&mut arrivals, 9, plant, 9), 0);
        assert_eq!(entered(&mut arrivals, 10, plant, 9), 1);
        assert_eq!(entered(&mut arrivals, 1010, plant, 9000), 100);
        assert_eq!(entered(&mut arrivals, 60_000, plant, 9000), 5000);
        assert_eq!(entered(&mut Allowance::arrivals(0), 0, plant, 9000), 9000);
    }

    #[test]
    fn a_machine_with_many_addresses_counts_as_one() {
        let mut arrivals = Allowance::arrivals(1);
        let mut from = |text: &str| text.parse().is_ok_and(|at| arrivals.take(0, at));
        let own = (0..60).filter(|at| from(&format!("2001:db8::{at}")));
        assert_eq!(own.count(), 50);
        assert!(from("2001:db8:0:1::1"));
        let mapped = (0..60).filter(|_| from("::ffff:10.0.0.1"));
        assert_eq!(mapped.count(), 50);
        assert!(!from("10.0.0.1"));
    }

    #[test]
    fn an_address_guesses_twenty_times_and_then_every_three_seconds() {
        let mut guesses = Allowance::guesses();
        let [one, other] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut tries = |now_ms: u64, address| {
            let tries = 0..100;
            tries.filter(|_| guesses.take(now_ms, address)).count()
        };
        assert_eq!([tries(5, one), tries(5, one), tries(5, other)], [20, 0, 20]);
        assert_eq!([tries(3005, one), tries(9005, one)], [1, 2]);
        assert_eq!(tries(1_000_000, one), 20);
    }

    #[test]
    fn right_passwords_do_not_count_as_guesses() {
        let mut guesses = Allowance::guesses();
        for now_ms in 0..100 {
            let address = IpAddr::from([10, 0, 0, 1]);
            assert!(guesses.take(now_ms, address));
            guesses.give_back(address);
        }
    }

    #[test]
    fn ipv6_addresses_of_one_network_share_a_limit() {
        let mut guesses = Allowance::guesses();
        let address = |last| IpAddr::from([0xfd00, 0, 0, 7, 0, 0, 0, last]);
        let tries = (0..100).filter(|last| guesses.take(0, address(*last)));
        assert_eq!(tries.count(), 20);
    }

    #[test]
    fn repeating_what_is_refused_costs_more_each_time() {
        let mut penalties = Penalties::new(60_000);
        let holds: Vec<u64> = (0..9).map(|at| penalties.hold_ms(at, b"dev7")).collect();
        let expected = [0, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000];
        assert_eq!(holds, expected);
        assert_eq!(penalties.hold_ms(9, b"other"), 0);
        assert_eq!(penalties.hold_ms(700_000, b"dev7"), 0);
    }

    #[test]
    fn a_pace_allows_a_burst_and_then_its_rate() {
        let mut pace = Pace::new(10);
        assert_eq!([pace.take(0, 10), pace.take(0, 5)], [0, 500]);
        assert_eq!(pace.take(500, 1), 100);
        assert_eq!(pace.take(10_000, 10), 0);
    }

    #[test]
    fn the_third_takeover_within_a_minute_is_reported() {
        let told = |times_s: &[u64]| {
            let mut takeovers = Takeovers::default();
            let told = times_s.iter().map(|at_s| takeovers.note(at_s * 1000));
            told.collect::<Vec<_>>()
        };
        assert_eq!(told(&[0, 1, 2, 3]), [false, false, true, true]);
        assert_eq!(told(&[0, 30, 60, 90]), [false; 4]);
        assert_eq!(told(&[0, 30, 59]), [false, false, true]);
    }

    #[test]
    fn a_refusal_is_logged_once_per_client_and_minute() {
        let mut said = SaidLately::new(60_000);
        assert!(said.may_say(0, b"dev7", "full"));
        assert!(!said.may_say(59_999, b"dev7", "full"));
        assert!(said.may_say(59_999, b"dev8", "full"));
        assert!(said.may_say(60_000, b"dev7", "full"));
    }

    #[test]
    fn tables_about_clients_do_not_grow_without_end() {
        let mut penalties = Penalties::new(1);
        let mut said = SaidLately::new(1000);
        let mut arrivals = Allowance::arrivals(1);
        for client in 0..10_000_u32 {
            arrivals.take(0, IpAddr::from(client.to_be_bytes()));
            penalties.hold_ms(0, &client.to_be_bytes());
            said.may_say(0, &client.to_be_bytes(), "x");
        }
        assert!(penalties.by_client.len() <= CLIENTS_MAX && said.by_client.len() <= CLIENTS_MAX);
        assert!(arrivals.full_ns.len() <= CLIENTS_MAX);
        assert!(said.may_say(5000, b"new", "x"));
    }

    #[test]
    fn each_kind_of_message_is_still_logged_when_the_client_table_is_full() {
        let mut said = SaidLately::new(60_000);
        let mut flood = |now_ms: u64| {
            let clients = 0..10_000_u32;
            let mut may = |client: u32| said.may_say(now_ms, &client.to_be_bytes(), "x");
            let lines = clients.filter(|client| may(*client)).count();
            let other = [1, 2].map(|_| said.may_say(now_ms, b"", "cannot accept"));
            (lines, other)
        };
        assert_eq!(flood(0), (CLIENTS_MAX + 1, [true, false]));
        assert_eq!(flood(1000), (0, [false, false]));
        let (lines, other) = flood(60_000);
        assert!(lines <= CLIENTS_MAX + 1, "{lines}");
        assert_eq!(other, [true, false]);
    }
}
