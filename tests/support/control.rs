//! An operator who gives commands and sets states, and the clients that depend on them.
//!
//! ```text
//! operator ──commands, retained states──▶ valve, screen     (persistent; they move when they must)
//! reporters ──retained births and wills──▶ newcomers        (clean; at each gateway for one round)
//! ```
//! What a newcomer ends on is also the retained value of its gateway. The [`Judge`] collects the
//! violations, so that a test can fail with all of them. Used by the groups `year` and `home`,
//! and the judge also by `plant`.

mod clients;
mod judge;

use std::net::SocketAddr;

pub use self::clients::Account;
use self::clients::{Kind, Reporter, Subscriber};
pub use self::judge::{ACKS_STORED_MS, Judge, Moment, Seen};
use crate::mqtt::{Client, Hello, Packet, SOON};

pub struct Control {
    pub judge: Judge,
    /// The reporters' keep-alive in their next connections. With one, they survive no skipped time.
    pub keep_alive_s: u16,
    account: Account,
    reporters: [Reporter; 3],
    /// The gateway that the reporters connect to.
    reporters_at: SocketAddr,
    /// The valve and the screen.
    sessions: [Subscriber; 2],
    is_screen_away: bool,
    newcomers: Vec<Subscriber>,
    /// How often the operator has changed the states.
    changes: usize,
}

impl Control {
    pub fn new(address: SocketAddr, account: Account) -> Control {
        Control {
            judge: Judge::default(),
            keep_alive_s: 0,
            reporters: [Kind::Flows, Kind::Program, Kind::Plug]
                .map(|it| Reporter::new(it, &account)),
            reporters_at: address,
            sessions: [
                Subscriber::valve(&account, address),
                Subscriber::screen(&account, address),
            ],
            is_screen_away: false,
            newcomers: Vec::new(),
            changes: 0,
            account,
        }
    }

    /// Sends the clients whose gateway is not among these to the first of them.
    pub fn choose_among(&mut self, gateways: &[SocketAddr]) {
        let sessions = self.sessions.iter_mut().map(|it| &mut it.address);
        for address in sessions.chain([&mut self.reporters_at]) {
            if !gateways.contains(address) {
                *address = gateways[0];
            }
        }
    }

    pub fn move_valve(&mut self, to: SocketAddr) {
        self.sessions[0].leave();
        self.sessions[0].address = to;
    }

    pub fn move_screen(&mut self, to: SocketAddr) {
        self.sessions[1].leave();
        self.sessions[1].address = to;
    }

    /// Disconnects the screen and keeps it away, or lets it return at the next poll.
    pub fn set_screen_away(&mut self, is_away: bool) {
        self.sessions[1].leave();
        self.is_screen_away = is_away;
    }

    pub fn move_reporters(&mut self, to: SocketAddr) {
        self.reporters.iter_mut().for_each(Reporter::leave);
        self.reporters_at = to;
    }

    /// Moves the reporters without a word, and returns the connections that they leave open.
    pub fn silence_reporters(&mut self, to: SocketAddr) -> Vec<Client> {
        self.reporters_at = to;
        let reporters = self.reporters.iter_mut();
        reporters.filter_map(Reporter::fall_silent).collect()
    }

    /// Adds newcomers at a gateway, unless it has some.
    pub fn add_newcomers(&mut self, gateway: &str, address: SocketAddr) {
        if self.newcomers.iter().all(|it| it.address != address) {
            let newcomers = Subscriber::newcomers(&self.account, gateway, address);
            self.newcomers.extend(newcomers);
        }
    }

    pub fn dismiss_newcomers(&mut self) {
        self.newcomers.drain(..).for_each(|mut it| it.leave());
    }

    /// Lets each client handle what has arrived, and succeeds if all are online or subscribed.
    pub fn poll(&mut self, now: Moment) -> Result<(), String> {
        let mut outcome = Ok(());
        let present = if self.is_screen_away { 1 } else { 2 };
        for subscriber in self
            .newcomers
            .iter_mut()
            .chain(&mut self.sessions[..present])
        {
            outcome = outcome.and(subscriber.poll(&mut self.judge, now));
        }
        for reporter in &mut self.reporters {
            let polled = reporter.poll(self.reporters_at, self.keep_alive_s, &mut self.judge);
            outcome = outcome.and(polled);
        }
        outcome
    }

    /// Publishes commands at QoS 1. A full log may refuse them.
    pub fn command(
        &mut self,
        address: SocketAddr,
        count: usize,
        now: impl Fn() -> Moment,
    ) -> Result<(), String> {
        let mut operator = self.operator(address)?;
        let numbers = Vec::from_iter((0..count).map(|_| self.judge.next_command()));
        let topic = self.account.commands();
        for number in &numbers {
            operator.publish(&topic, number.to_string().as_bytes(), 1, false);
        }
        for number in numbers {
            let is_in_log = is_in_log(&mut operator)?;
            self.judge.command_is_taken(number, is_in_log, now());
        }
        operator.disconnect();
        Ok(())
    }

    /// Replaces one retained state, adds one, and clears the one that the last change has added.
    pub fn change_states(&mut self, address: SocketAddr) -> Result<(), String> {
        let mut operator = self.operator(address)?;
        let (root, last, next) = (self.account.root, self.changes, self.changes + 1);
        // The last one always changes something, so a subscriber that shows it has all three.
        for (topic, payload) in [
            (format!("{root}/orders/{next}"), "open".to_owned()),
            (format!("{root}/orders/{last}"), String::new()),
            (format!("{root}/setpoint"), next.to_string()),
        ] {
            operator.publish(&topic, payload.as_bytes(), 1, true);
            is_in_log(&mut operator)?;
            self.judge.state_is_set(&topic, &payload);
        }
        operator.disconnect();
        self.changes = next;
        Ok(())
    }

    /// Says what a subscriber still has to get.
    pub fn lacks(&self) -> Result<(), String> {
        let mut subscribers = self.newcomers.iter().chain(&self.sessions);
        subscribers.try_for_each(|it| self.judge.lacks(&it.seen))
    }

    /// The same for the valve alone.
    pub fn valve_lacks(&self) -> Result<(), String> {
        self.judge.lacks(&self.sessions[0].seen)
    }

    /// Notes what the subscribers lack as violations. The reporters then connect anew, so that a
    /// false state is not found again in each round.
    pub fn give_up(&mut self, now: Moment) {
        for subscriber in self.newcomers.iter_mut().chain(&mut self.sessions) {
            self.judge.give_up_on(&mut subscriber.seen, now);
        }
        self.move_reporters(self.reporters_at);
    }

    /// Tells the judge which sessions lack nothing. With `is_whole`, no gateway does either.
    pub fn caught_up(&mut self, is_whole: bool, now: Moment) {
        for session in &mut self.sessions {
            if self.judge.lacks(&session.seen).is_ok() {
                session.seen.caught_up(is_whole, now);
            }
        }
    }

    /// A gateway is about to stop, or to be cut off.
    pub fn note_fault(&mut self) {
        self.sessions.iter_mut().for_each(|it| it.seen.note_fault());
    }

    /// The gateway at this address has no leader, and serves its sessions from its own log.
    pub fn note_no_leader(&mut self, address: SocketAddr) {
        for session in self.sessions.iter_mut().filter(|it| it.address == address) {
            session.seen.note_no_leader();
        }
    }

    fn operator(&self, address: SocketAddr) -> Result<Client, String> {
        let mut operator = Client::dial(address).map_err(|error| format!("{address}: {error}"))?;
        match operator.greet(&self.account.sign(Hello::v5("operator"))) {
            Ok(Packet::Connack { code: 0, .. }) => Ok(operator),
            other => Err(format!("the operator is not accepted: {other:?}")),
        }
    }
}

/// Waits for the operator's next PUBACK, and returns whether it names an offset.
fn is_in_log(operator: &mut Client) -> Result<bool, String> {
    match operator.next(SOON) {
        Ok(Packet::Puback {
            reason: ..0x80,
            properties,
            ..
        }) => Ok(properties.user("edge-offset").is_some()),
        other => Err(format!("the operator got {other:?}")),
    }
}
