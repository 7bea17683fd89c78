//! Stamps each frame that this gateway proposes with the site time, and with the running time from
//! which the ages of records are computed.
//!
//! Site time follows the leader's wall clock, but always advances, so a gateway that boots in 1970
//! continues from the time in the log. It is only set back to a trusted date, and the log records
//! that step.

use std::borrow::Cow;

use crate::core::{AWAY_MS, Replica};
use crate::model::age::Moment;
use crate::model::arrival::{LATE_MS, Late};
use crate::model::clients::{ClientChange, DeliveryChange};
use crate::model::{ClockTrust, Control, Level, Now, Proposal};

/// How far site time may be ahead of the wall clock before it is set back. The clocks of two
/// gateways always differ a little.
const AHEAD_MS_MAX: i64 = 2000;
/// A gateway's estimate of the site time is too early by less than this, or it would have spooled.
const ESTIMATE_ERROR_MS_MAX: u64 = 1000;

/// The clock of this gateway's frames.
#[derive(Default)]
pub(super) struct SiteClock {
    /// The time of this gateway's last proposed frame, if all frames of earlier terms had been
    /// applied by then.
    last: Option<FrameTime>,
    is_clock_trusted: bool,
    /// The site time, without any step back, to which a new date last made it jump.
    jumped_to_ms: i64,
}

/// The time at which a frame is proposed.
#[derive(Clone, Copy)]
pub(super) struct FrameTime {
    pub term: u64,
    pub site_ms: i64,
    wall_ms: i64,
    at: Moment,
    /// The running time since the previous frame if that belongs to another term, otherwise 0.
    idle_ms: u64,
    /// How far site time goes back with this frame.
    set_back_ms: i64,
    /// The site time without any step back.
    monotonic_ms: i64,
    /// As in [`SiteClock`], with this frame.
    jumped_to_ms: i64,
    /// Whether the leader has applied all frames of earlier terms.
    is_ready: bool,
    level: Level,
}

impl SiteClock {
    pub fn note_trust(&mut self, trust: ClockTrust) {
        self.is_clock_trusted = trust == ClockTrust::Right;
    }

    /// Returns the current site time, taking into account this leader's frames that are not applied
    /// yet.
    pub fn site_ms(&self, now: Now, replica: &Replica) -> i64 {
        self.continued_ms(now, replica).max(now.wall_ms)
    }

    /// The site time as it would be if it did not follow the date.
    fn continued_ms(&self, now: Now, replica: &Replica) -> i64 {
        let (base_ms, passed_ms) = match self.last_in(replica.state.applied_term) {
            Some(last) => (last.site_ms, now.mono_ms.saturating_sub(last.at.boot_ms)),
            None => (replica.state.site_time_ms, replica.idle_ms(now)),
        };
        base_ms.saturating_add_unsigned(passed_ms)
    }

    /// The time of a frame that is proposed now.
    pub fn time_of_frame(&self, now: Now, term: u64, replica: &Replica) -> FrameTime {
        debug_assert!(
            now.mono_ms >= replica.frame_seen_ms(),
            "a frame is not proposed before the last one was applied"
        );
        // A gateway of a pair announces that it continues alone before it has applied the other
        // one's last frames. It does not yet know their site time or their age.
        let is_ready = replica.state.applied_term == term;
        let resumes = is_ready && self.last_in(term).is_none();
        let site_ms = if is_ready {
            self.site_ms(now, replica)
        } else {
            0
        };
        let ahead_ms = site_ms.saturating_sub(now.wall_ms);
        let goes_back =
            self.is_clock_trusted && replica.state.level >= Level::TENTH && ahead_ms > AHEAD_MS_MAX;
        let set_back_ms = if goes_back { ahead_ms } else { 0 };
        let went_back_ms = match self.last_in(term) {
            Some(last) => last.monotonic_ms - last.site_ms,
            None => replica.state.monotonic_time_ms() - replica.state.site_time_ms,
        };
        let monotonic_ms = site_ms.saturating_add(went_back_ms);
        let jumps = site_ms.saturating_sub(self.continued_ms(now, replica)) > AHEAD_MS_MAX;
        FrameTime {
            term,
            wall_ms: now.wall_ms,
            monotonic_ms,
            jumped_to_ms: if jumps {
                monotonic_ms
            } else {
                self.jumped_to_ms
            },
            site_ms: site_ms - set_back_ms,
            set_back_ms,
            at: replica.empty_proposal(0, now.mono_ms).built_at(),
            idle_ms: if resumes { replica.idle_ms(now) } else { 0 },
            is_ready,
            level: replica.state.level,
        }
    }

    /// Records that Raft has accepted the frame with this time.
    pub fn note_proposed(&mut self, time: &FrameTime) {
        if let Some(last) = self.last_in(time.term) {
            debug_assert!(
                time.at.boot_ms >= last.at.boot_ms,
                "a stale moment would count the time since then twice"
            );
            debug_assert!(time.idle_ms == 0, "the time between two terms counts once");
            debug_assert!(
                time.site_ms + time.set_back_ms >= last.site_ms,
                "site time goes back only as far as the log says"
            );
        }
        self.jumped_to_ms = time.jumped_to_ms;
        self.last = time.is_ready.then_some(*time);
    }

    fn last_in(&self, term: u64) -> Option<&FrameTime> {
        self.last.as_ref().filter(|last| last.term == term)
    }
}

impl FrameTime {
    /// Returns the control entries that record this time. They come first in the proposal's frame.
    pub fn entries(&self, proposal: &Proposal, replica: &Replica) -> impl Iterator<Item = Control> {
        let FrameTime { at, idle_ms, .. } = *self;
        let submitted = (at != proposal.built_at()).then_some(Control::HandedIn { at });
        let resumed = (idle_ms > 0).then_some(Control::Resumed { idle_ms });
        let by_ms = self.set_back_ms;
        let set_back = (by_ms > 0).then_some(Control::SetBack { by_ms });
        let late = self.lateness(proposal, replica).map(Control::Late);
        let entries = [submitted, resumed, set_back, late].into_iter().flatten();
        entries.filter(|entry| entry.level() <= self.level)
    }

    /// Returns an entry of a proposal as it goes into the frame. A receipt has aged on its way.
    pub fn aged<'c>(&self, entry: &'c Control, proposal: &Proposal) -> Cow<'c, Control> {
        use {ClientChange::Delivery, DeliveryChange::Received};
        let Control::Client { client, changes } = entry else {
            return Cow::Borrowed(entry);
        };
        let [Delivery(Received { receipt, age_ms })] = &changes[..] else {
            return Cow::Borrowed(entry);
        };
        let (client, receipt) = (client.clone(), receipt.clone());
        let age_ms = age_ms + self.at_leader_ms(proposal) + self.on_link_ms(proposal).unwrap_or(0);
        let changes = vec![Delivery(Received { receipt, age_ms })];
        Cow::Owned(Control::Client { client, changes })
    }

    fn at_leader_ms(&self, proposal: &Proposal) -> u64 {
        proposal.received_ms.map_or(0, |ms| self.at.boot_ms - ms)
    }

    /// How long a proposal has surely been on its link. The gateway's estimate can be too early.
    fn on_link_ms(&self, proposal: &Proposal) -> Option<u64> {
        let arrival = proposal.arrival.filter(|it| it.is_exact)?;
        let known_ms = arrival.waited_ms? + self.at_leader_ms(proposal) + ESTIMATE_ERROR_MS_MAX;
        let age_ms = u64::try_from(self.monotonic_ms - arrival.site_ms).ok()?;
        (self.jumped_to_ms < arrival.site_ms).then(|| age_ms.saturating_sub(known_ms))
    }

    /// The mark for the frame of a proposal whose requests have waited.
    fn lateness(&self, proposal: &Proposal, replica: &Replica) -> Option<Late> {
        let arrival = proposal.arrival?;
        let in_queue_ms = proposal.boot_ms.saturating_sub(arrival.boot_ms);
        let waited_ms = arrival.waited_ms.unwrap_or(in_queue_ms) + self.at_leader_ms(proposal);
        let latest_ms = self.monotonic_ms.saturating_sub_unsigned(waited_ms);
        // The gateway's estimate is the better one, because the proposal can wait on its way, too.
        // But it knows nothing of the time for which the gateway was down, or of a new date.
        let is_outdated =
            !arrival.is_exact || (arrival.site_ms..=latest_ms).contains(&self.jumped_to_ms);
        let has_rebooted = arrival.waited_ms.is_none() && proposal.left_spool_ms.is_some();
        let accepted_ms = if is_outdated && !has_rebooted {
            latest_ms
        } else {
            arrival.site_ms.min(latest_ms)
        };
        let late_by_ms = u64::try_from(self.monotonic_ms.saturating_sub(accepted_ms)).ok()?;
        if late_by_ms <= LATE_MS {
            return None;
        }
        // The gateway has spooled a proposal that was this long on its way, and could not say so.
        let since_cut_ms = late_by_ms.saturating_sub(in_queue_ms);
        let is_held_up = since_cut_ms > replica.config.site.spool_after_ms.max(AWAY_MS);
        let clocks = &replica.state.clocks;
        let shown_ms = || clocks.shown_ms(proposal.boot_id, proposal.boot_ms + since_cut_ms);
        let its_wall_ms = proposal
            .left_spool_ms
            .or_else(|| is_held_up.then(shown_ms)?);
        Some(Late {
            proposal: proposal.number,
            seen: arrival.seen,
            accepted_ms,
            clock_behind_ms: its_wall_ms.map(|it| self.wall_ms.saturating_sub(it)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::arrival::Arrival;
    use crate::model::clients::SpoolReceipt;

    fn receipt(age_ms: u64) -> Control {
        let receipt = SpoolReceipt {
            gateway: 2,
            proposals: 1..=1,
            filters: 0,
            position: 0,
        };
        Control::Client {
            client: "gate".to_owned(),
            changes: vec![ClientChange::Delivery(DeliveryChange::Received {
                receipt,
                age_ms,
            })],
        }
    }

    #[test]
    fn a_receipt_ages_on_the_link_and_at_the_leader() {
        // The message has waited for 5 s at its gateway, and for 300 ms at the leader.
        let proposal = Proposal {
            store_id: 2,
            boot_id: 2,
            boot_ms: 0,
            number: 1,
            notes: Vec::new(),
            requests: Vec::new(),
            left_spool_ms: Some(0),
            arrival: Some(Arrival {
                seen: 0,
                site_ms: 10_000,
                is_exact: true,
                boot_ms: 0,
                waited_ms: Some(5000),
            }),
            received_ms: Some(700),
        };
        let aged = |on_link_ms: i64, jumped_to_ms| {
            let time = FrameTime {
                term: 1,
                site_ms: 0,
                wall_ms: 0,
                at: Moment {
                    boot_ms: 1000,
                    ..proposal.built_at()
                },
                idle_ms: 0,
                set_back_ms: 0,
                monotonic_ms: 15_300 + on_link_ms,
                jumped_to_ms,
                is_ready: true,
                level: Level::NEWEST,
            };
            time.aged(&receipt(4000), &proposal).into_owned()
        };
        assert_eq!(aged(900, 0), receipt(4300));
        assert_eq!(aged(3000, 0), receipt(6300));
        assert_eq!(aged(3000, 12_000), receipt(4300));
    }
}
