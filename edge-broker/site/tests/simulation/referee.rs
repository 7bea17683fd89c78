//! The referee of a pair, and the bad way to it: requests and answers get lost, and come late.

use edge_site::referee::{Line, RefereeRequest};

/// How long a gateway waits for an answer.
const ANSWER_MS_MAX: u64 = 2000;

/// Keeps the line of one site.
pub struct Referee {
    rng: fastrand::Rng,
    pub line: Line,
    /// A mistake: it names everybody who asks.
    pub agrees_with_all: bool,
    /// By gateway: it cannot be reached.
    pub away: Vec<bool>,
    pub late: u64,
    requests: Vec<(u64, Requester, Option<RefereeRequest>)>,
    answers: Vec<(u64, Requester, Result<Line, String>)>,
}

/// A gateway, and which of its lives it was.
pub type Requester = (usize, u64);

impl Referee {
    pub fn new(seed: u64, gateways: usize) -> Referee {
        Referee {
            rng: fastrand::Rng::with_seed(seed ^ 0x7265_6665),
            line: Line::default(),
            agrees_with_all: false,
            away: vec![false; gateways],
            late: 0,
            requests: Vec::new(),
            answers: Vec::new(),
        }
    }

    pub fn ask(&mut self, now_ms: u64, requester: Requester, request: Option<RefereeRequest>) {
        if self.away[requester.0] {
            self.answer(now_ms + 300, requester, Err("it cannot be reached".into()));
            return;
        }
        let mut at = now_ms + self.rng.u64(1..60);
        if self.rng.u8(..20) == 0 {
            at += 2 * ANSWER_MS_MAX;
            self.late += 1;
            self.answer(now_ms + ANSWER_MS_MAX, requester, Err("no answer".into()));
        }
        self.requests.push((at, requester, request));
    }

    fn answer(&mut self, at: u64, requester: Requester, answer: Result<Line, String>) {
        self.answers.push((at, requester, answer));
    }

    /// Answers that arrive now.
    pub fn run(&mut self, now_ms: u64) -> Vec<(Requester, Result<Line, String>)> {
        let arrived = self.requests.extract_if(.., |one| one.0 <= now_ms);
        let arrived: Vec<_> = arrived.collect();
        for (_, requester, request) in arrived {
            if let Some(request) = request {
                self.line = match self.agrees_with_all {
                    true => Line {
                        generation: self.line.generation,
                        alone: None,
                    }
                    .asked(RefereeRequest {
                        generation: self.line.generation,
                        ..request
                    }),
                    false => self.line.asked(request),
                };
                if crate::tracing() {
                    eprintln!("t={now_ms} {requester:?} {request:?} -> {:?}", self.line);
                }
            }
            let is_lost = self.away[requester.0] || self.rng.u8(..20) == 0;
            match is_lost {
                true => self.answer(now_ms + ANSWER_MS_MAX, requester, Err("no answer".into())),
                false => {
                    let at = now_ms + self.rng.u64(1..60);
                    self.answer(at, requester, Ok(self.line));
                }
            }
        }
        let answers = self.answers.extract_if(.., |one| one.0 <= now_ms);
        answers
            .map(|(_, requester, answer)| (requester, answer))
            .collect()
    }
}
