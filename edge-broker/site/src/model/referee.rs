//! The *line*, which is the record that a referee stores of which gateway of a pair may continue
//! alone.
//!
//! ```text
//!                          generation   alone
//! A and B are a pair           7        nobody     every commit is on both disks
//! B is silent, A asks          8        A          A goes on
//! A is silent, B asks          8        A          B waits: its request had generation 7
//! B has caught up, A asks      9        nobody
//! ```
//! The gateway that the line names has every commit, because all earlier commits are on both disks.
//! It is therefore enough that the other gateway is not named in the meantime. A referee stores the
//! line on a disk or in the central cluster, and the gateways request changes to it.
//!
//! A gateway that is already alone and requests that again gets a new generation. A request that is
//! still in flight from before its restart then has no effect.

use serde::{Deserialize, Serialize};

/// The referee's record for one site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// A version number that increases with every change.
    pub generation: u64,
    /// The store id of the gateway that continues alone, or `None` if both work as a pair.
    pub alone: Option<u64>,
}

/// The change of the line that a gateway requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// Continue alone.
    Alone,
    /// Work as a pair again.
    Both,
    /// Continue alone, because an operator has confirmed that the other gateway is off.
    Promoted,
}

/// A gateway's request to the referee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefereeRequest {
    /// Store id of the gateway.
    pub who: u64,
    /// The generation that the gateway knows. The request has no effect unless it is the current
    /// one.
    pub generation: u64,
    /// The requested change.
    pub wish: Intent,
}

impl Line {
    /// Returns the line that results from a request. A changed line must be written and synced
    /// before it is reported.
    pub fn asked(self, request: RefereeRequest) -> Line {
        let is_allowed = self.alone.is_none_or(|alone| alone == request.who);
        if request.generation != self.generation {
            return self;
        }
        match request.wish {
            Intent::Alone if is_allowed => Line {
                generation: self.generation + 1,
                alone: Some(request.who),
            },
            Intent::Both if is_allowed && self.alone.is_some() => self.both(),
            Intent::Promoted => self.promoted(request.who),
            Intent::Alone | Intent::Both => self,
        }
    }

    /// Returns the line for when both gateways work as a pair again.
    pub fn both(self) -> Line {
        Line {
            generation: self.generation + u64::from(self.alone.is_some()),
            alone: None,
        }
    }

    /// Returns the line after an operator has promoted a gateway. Its generation is far ahead of
    /// any that automatic changes can reach.
    pub fn promoted(self, who: u64) -> Line {
        Line {
            generation: (self.reign() + 1) << REIGN_BITS,
            alone: Some(who),
        }
    }

    /// How many times an operator has promoted a gateway.
    pub fn reign(self) -> u64 {
        self.generation >> REIGN_BITS
    }
}

/// The number of bits that count the changes between two manual interventions.
const REIGN_BITS: u32 = 32;

#[cfg(test)]
mod tests {
    use super::{Intent, Line, RefereeRequest};

    fn ask(line: Line, who: u64, generation: u64, intent: Intent) -> Line {
        line.asked(RefereeRequest {
            who,
            generation,
            wish: intent,
        })
    }

    #[test]
    fn only_one_of_two_concurrent_requests_is_granted() {
        let first = ask(Line::default(), 1, 0, Intent::Alone);
        assert_eq!((first.generation, first.alone), (1, Some(1)));
        assert_eq!(ask(first, 2, 0, Intent::Alone), first);
        assert_eq!(ask(first, 2, 1, Intent::Alone), first);
    }

    #[test]
    fn only_the_lone_gateway_can_restore_the_pair() {
        let alone = ask(Line::default(), 1, 0, Intent::Alone);
        assert_eq!(ask(alone, 2, 1, Intent::Both), alone);
        let both = ask(alone, 1, 1, Intent::Both);
        assert_eq!((both.generation, both.alone), (2, None));
        assert_eq!(ask(both, 2, 2, Intent::Alone).alone, Some(2));
    }

    #[test]
    fn a_request_from_before_a_restart_changes_nothing() {
        let alone = ask(Line::default(), 1, 0, Intent::Alone);
        let again = ask(alone, 1, 1, Intent::Alone);
        assert_eq!((again.generation, again.alone), (2, Some(1)));
        assert_eq!(ask(again, 1, 1, Intent::Both), again);
    }

    #[test]
    fn a_promotion_outranks_automatic_generations() {
        let alone = ask(Line::default(), 1, 0, Intent::Alone);
        let promoted = ask(alone, 2, 1, Intent::Promoted);
        assert_eq!((promoted.reign(), promoted.alone), (1, Some(2)));
        assert_eq!(ask(promoted, 1, 1, Intent::Both), promoted);
    }
}
