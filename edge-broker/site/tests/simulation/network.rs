//! A network that loses, repeats, delays and reorders, and that falls into parts.

use std::collections::{HashMap, HashSet};

use edge_site::core::PeerMessage;

/// Messages in flight between nodes.
pub struct Network {
    rng: fastrand::Rng,
    /// When it arrives, from whom, to whom.
    in_flight: Vec<(u64, usize, usize, PeerMessage)>,
    /// Proposals keep their order on a link: when the last one arrives.
    proposals: HashMap<(usize, usize), u64>,
    blocked: HashSet<(usize, usize)>,
    loss_percent: u8,
    repeat_percent: u8,
    delay_ms_max: u64,
    repeats_proposals: bool,
}

impl Network {
    pub fn new(seed: u64) -> Network {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x6e65_7477_6f72_6b00);
        Network {
            loss_percent: rng.u8(..20),
            repeat_percent: rng.u8(..10),
            delay_ms_max: rng.u64(2..150),
            repeats_proposals: false,
            in_flight: Vec::new(),
            proposals: HashMap::new(),
            blocked: HashSet::new(),
            rng,
        }
    }

    /// Sends a message, perhaps never, perhaps twice.
    pub fn send(&mut self, now_ms: u64, from: usize, to: usize, message: PeerMessage) {
        if self.blocked.contains(&(from, to)) || self.rng.u8(..100) < self.loss_percent {
            return;
        }
        let is_proposal = matches!(message, PeerMessage::HandIn { .. });
        if self.rng.u8(..100) < self.repeat_percent || self.repeats_proposals && is_proposal {
            let at = now_ms + self.rng.u64(..self.delay_ms_max * 4);
            self.in_flight.push((at, from, to, message.clone()));
        }
        let mut at = now_ms + self.rng.u64(..self.delay_ms_max);
        if let PeerMessage::HandIn { .. } = message {
            let last = self.proposals.entry((from, to)).or_default();
            at = at.max(*last);
            *last = at;
        }
        self.in_flight.push((at, from, to, message));
    }

    /// Messages that arrive now: from whom, to whom.
    pub fn arrivals(&mut self, now_ms: u64) -> Vec<(usize, usize, PeerMessage)> {
        let arrived = self.in_flight.extract_if(.., |message| message.0 <= now_ms);
        arrived
            .map(|(_, from, to, message)| (from, to, message))
            .collect()
    }

    /// Cuts some links, each direction for itself.
    pub fn split(&mut self, nodes: usize) {
        self.blocked.clear();
        let one_way = self.rng.u8(..4) == 0;
        let alone = self.rng.usize(..nodes);
        for other in (0..nodes).filter(|&other| other != alone) {
            self.blocked.insert((alone, other));
            if !one_way {
                self.blocked.insert((other, alone));
            }
        }
    }

    /// Whether a gateway can ask another one and hear its answer.
    pub fn reaches(&self, from: usize, to: usize) -> bool {
        !self.blocked.contains(&(from, to)) && !self.blocked.contains(&(to, from))
    }

    /// Cuts one direction of a link.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.blocked.insert((from, to));
    }

    /// Each proposal arrives twice.
    pub fn repeat_proposals(&mut self) {
        self.repeats_proposals = true;
    }

    /// All links work.
    pub fn heal(&mut self) {
        self.blocked.clear();
    }

    /// And nothing is lost any more.
    pub fn calm(&mut self) {
        self.heal();
        self.loss_percent = 0;
        self.delay_ms_max = 10;
    }
}
