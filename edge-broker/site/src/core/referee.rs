//! Questions for the referee, and the alarm if it does not help.
//!
//! One question is out at a time. An error says nothing about the line, and a question may arrive
//! after its gateway gave it up; `pair` decides what is asked, and what an answer means.
//!
//! Each gateway of a pair reads the line twice a minute. One that gets no answer could not go on
//! alone, and tells the other one, whose own route to the referee may still work.

use super::{Output, PeerMessage, SiteCore};
use crate::model::referee::{Line, Question, Wish};
use crate::model::{Level, Now};

/// Questions are at least so far apart.
const PAUSE_MS: u64 = 200;

/// After an error, or while the line names the other gateway, the next question waits so long.
const AGAIN_MS: u64 = 1000;

/// The same while both gateways are there.
const CALM_AGAIN_MS: u64 = 20_000;

/// The line is read this often, so that the status shows the loss of the referee within a minute.
const LOOK_MS: u64 = 30_000;

/// An answer that is missing for so long does not come.
const ANSWER_MS_MAX: u64 = 30_000;

/// After the first error the referee is asked every second for so long. Then an alarm is raised.
const SILENT_MS_MAX: u64 = 15_000;

/// A [`PeerMessage::NoReferee`] is sent every [`AGAIN_MS`], and counts for so long.
const NO_REFEREE_MS: u64 = 3 * AGAIN_MS;

/// The last [`PeerMessage::NoReferee`] in each direction, in time that this process lived.
#[derive(Default)]
pub(super) struct NoReferee {
    sent_ms: u64,
    heard_ms: Option<u64>,
}

impl<T> SiteCore<T> {
    /// The answer to [`Output::AskReferee`]: the line, or why there is none.
    pub fn handle_referee(&mut self, now: Now, answer: Result<Line, String>) {
        let Some((question, _)) = self.pair.asked.take() else {
            return;
        };
        match answer {
            Ok(line) => {
                self.pair.fails_since_ms = None;
                let given = question.is_some_and(|question| {
                    let mine = line.alone == Some(question.who);
                    mine && question.wish != Wish::Both && line.generation > question.generation
                });
                self.pair.mine = given || self.pair.mine && self.pair.line == Some(line);
                self.pair.line = Some(line);
                if let Some(line) = self.line() {
                    self.pair.seen = line.generation;
                }
            }
            Err(why) => {
                self.pair.fails_since_ms.get_or_insert(now.mono_ms);
                self.pair.trouble = why;
            }
        }
        self.keep_line(now);
    }

    /// Reads the line now and then: so a referee that is gone is noticed before it is needed.
    pub(super) fn look_at_line(&mut self, now: Now) {
        let others = self.hellos.heard.values();
        let news = others.map(|heard| heard.hello.generation).max() > Some(self.generation());
        let pause_ms = match (self.pair.fails_since_ms, self.pair.line) {
            (Some(since), _) if now.mono_ms < since + SILENT_MS_MAX => AGAIN_MS,
            (Some(_), _) => CALM_AGAIN_MS,
            (None, Some(_)) if self.line().is_none() => CALM_AGAIN_MS,
            (None, Some(_)) if !news => LOOK_MS,
            _ => AGAIN_MS,
        };
        self.ask_after(now, pause_ms, None);
    }

    /// Asks for a change of the line, and reads it first if it is not known.
    pub(super) fn ask_referee(&mut self, now: Now, wish: Wish) {
        let who = self.store_id;
        let named = self.line().and_then(|line| line.alone);
        let of_other = named.is_some_and(|id| id != who);
        let is_vain = of_other && wish != Wish::Promoted;
        let pause_ms = match self.pair.fails_since_ms.is_some() || is_vain {
            true => AGAIN_MS,
            false => PAUSE_MS,
        };
        let question = self.pair.line.filter(|_| !is_vain).map(|line| Question {
            who,
            generation: line.generation,
            wish,
        });
        if self.ask_after(now, pause_ms, question) && question.is_some() && wish == Wish::Both {
            // Until the answer comes, the line may be the one or the other.
            (self.pair.line, self.pair.mine) = (None, false);
        }
    }

    /// Without a question the line is only read.
    fn ask_after(&mut self, now: Now, pause_ms: u64, question: Option<Question>) -> bool {
        let pair = &mut self.pair;
        let waits = |(_, at): &(Option<Question>, u64)| now.mono_ms < at + ANSWER_MS_MAX;
        let early = |at: u64| now.mono_ms < at + pause_ms;
        if pair.asked.as_ref().is_some_and(waits) || pair.asked_at_ms.is_some_and(early) {
            return false;
        }
        pair.asked = Some((question, now.mono_ms));
        pair.asked_at_ms = Some(now.mono_ms);
        self.out.push_back(Output::AskReferee(question));
        true
    }

    /// Whether a gateway of a pair would need the referee to go on alone, and cannot ask it.
    pub(super) fn lacks_referee(&self, id: u64) -> bool {
        let fails = self.pair.fails_since_ms.is_some();
        if id == self.store_id {
            return match self.config.site.referee {
                true => fails && !self.holds_line(),
                false => !self.state.members.held,
            };
        }
        let is_fresh = |at_ms: u64| self.elections.lived_ms < at_ms + NO_REFEREE_MS;
        match self.reports_referee(id) {
            true => self.pair.no_referee.heard_ms.is_some_and(is_fresh),
            false => fails,
        }
    }

    /// Whether the program of another gateway knows [`PeerMessage::NoReferee`].
    fn reports_referee(&self, id: u64) -> bool {
        let heard = self.heard(id);
        heard.is_some_and(|heard| heard.hello.level >= Level::SEVENTH)
    }

    /// Tells the other gateway of a pair that this one could not go on without it.
    pub(super) fn report_missing_referee(&mut self) {
        let lived_ms = self.elections.lived_ms;
        let is_due = lived_ms >= self.pair.no_referee.sent_ms + AGAIN_MS;
        if !is_due || self.state.voters.len() != 2 || !self.lacks_referee(self.store_id) {
            return;
        }
        self.pair.no_referee.sent_ms = lived_ms;
        let mut others = self.state.voters.iter().filter(|id| **id != self.store_id);
        if let Some(&other) = others.find(|id| self.reports_referee(**id)) {
            let report = Output::Send(other, PeerMessage::NoReferee);
            self.out.push_back(report);
        }
    }

    pub(super) fn handle_no_referee(&mut self) {
        self.pair.no_referee.heard_ms = Some(self.elections.lived_ms);
    }

    /// Why nobody says which of two gateways goes on, and the remedy.
    pub(super) fn referee_trouble(&self, now: Now) -> Option<(String, &'static str)> {
        let (voters, _) = self.newest_members();
        let other = voters.iter().copied().find(|id| *id != self.store_id);
        match (voters.len(), other) {
            (2, Some(other)) => self.trouble_of_pair(now, other),
            // A second gateway gets its vote only with the help of the referee.
            (1, None) => Some((self.referee_silence(now)?, REFEREE_FIX)),
            _ => None,
        }
    }

    fn trouble_of_pair(&self, now: Now, other: u64) -> Option<(String, &'static str)> {
        let gone = self.is_gone(now, other);
        let name = self.name_of(other);
        if !self.config.site.referee {
            let text = format!("{name} is away, and no referee says that this gateway may go on");
            return (gone && !self.holds_line()).then_some((text, PROMOTE_FIX));
        }
        if self.pair.line.is_some() && self.line().is_none() {
            let (here, there) = (self.generation(), self.pair.line.unwrap_or_default());
            let there = there.generation;
            let text = format!("the referee forgot changes: {here} known, {there} there");
            return Some((text, if gone { PROMOTE_FIX } else { FORGOT_FIX }));
        }
        if gone && self.line().is_some_and(|line| line.alone == Some(other)) {
            let text = format!("{name} went on alone, and has messages that are not here");
            return Some((text, PROMOTE_FIX));
        }
        let fix = if gone { ALONE_FIX } else { REFEREE_FIX };
        Some((self.referee_silence(now)?, fix))
    }

    /// The last error of a referee that has not answered for a while.
    fn referee_silence(&self, now: Now) -> Option<String> {
        let since_ms = self.pair.fails_since_ms?;
        let is_long = now.mono_ms >= since_ms + SILENT_MS_MAX;
        is_long.then(|| format!("no answer from the referee: {}", self.pair.trouble))
    }
}

const REFEREE_FIX: &str = "start the referee or repair the network to it, or correct site.referee \
                           and restart the gateway";

const FORGOT_FIX: &str = "keep both gateways running: they take note of the new line";

const PROMOTE_FIX: &str = "bring the other gateway or its link back; only if it is off: \
                           edge-broker site promote --the-other-is-off";

const ALONE_FIX: &str = "bring the referee or the other gateway back; only if that gateway is off: \
                         edge-broker site promote --the-other-is-off";
