//! The gateway's side of the handshake (HELLO, CHALLENGE, PROOF and WELCOME), as described in
//! `PROTOCOL.md`.
//!
//! An existing session on the connection stays open until the device has authenticated the new one.

use std::string::String;
use std::vec::Vec;

use super::open::Open;
use super::{Output, Session};
use crate::hash::hmac;
use crate::proof::{Greeting, Key, is_equal};
use crate::seal::Sealer;
use crate::wire::down::{Denial, Down, Welcome};
use crate::wire::fields::Reader;
use crate::wire::link::Link;
use crate::wire::up::{Hello, Proof, RetainedRequest};
use crate::wire::{
    FILTER_BYTES_MAX, FILTERS_MAX, FRAME_BYTES_MAX, NAME_BYTES_MAX, NUMBER_MAX, VERSION, WINDOW_MAX,
};

/// How long a device whose numbers are ahead of the log has to send SKIP. Restarting its session at
/// once might only produce the same numbers again.
const SKIP_WAIT_MS: u64 = 10_000;

/// A handshake in progress.
pub(super) struct Attempt {
    name: String,
    boot: [u8; 8],
    device_nonce: [u8; 8],
    gateway_nonce: [u8; 8],
    /// The device's key, once the door has supplied it.
    key: Option<Key>,
    pub(super) link: Link,
    proved: Option<ProofFields>,
}

/// The fields of a verified PROOF.
pub(super) struct ProofFields {
    /// The number of the first message sent together with PROOF.
    from: u64,
    pub(super) first: u64,
    pub(super) received: u32,
    pub(super) frame_bytes_max: usize,
    retained: Option<RetainedRequest>,
    pub(super) keep_alive_ms: Option<u64>,
}

impl ProofFields {
    /// Checks whether a message sent with PROOF could be mistaken for number `next`, because their
    /// low bytes are equal. If so, returns how long to wait before making the device start a new
    /// session.
    pub(super) fn ambiguity_ms(&self, next: u64) -> Option<u64> {
        let distance = next.wrapping_sub(self.from);
        let is_ambiguous = distance > u8::MAX.into() && (distance as u8) < WINDOW_MAX;
        is_ambiguous.then_some(if next < self.from { SKIP_WAIT_MS } else { 0 })
    }
}

impl Attempt {
    /// Whether `hello` is a retransmission of the HELLO that started this attempt.
    fn is_begun_by(&self, hello: &Hello<'_>) -> bool {
        let ours = (&self.device_nonce, &self.boot, self.name.as_str());
        ours == (&hello.nonce, &hello.boot, hello.name)
    }

    fn greeting(&self) -> Greeting<'_> {
        Greeting {
            boot: &self.boot,
            device_nonce: &self.device_nonce,
            gateway_nonce: &self.gateway_nonce,
            name: &self.name,
        }
    }
}

impl Session {
    /// Returns the device's request for retained messages. It is available from `Output::Opened`
    /// until the door responds.
    #[doc(hidden)]
    pub fn retained_request(&self) -> Option<RetainedRequest> {
        self.attempt.as_ref()?.proved.as_ref()?.retained
    }

    /// Whether the door has to answer before the session can go on.
    pub(super) fn awaits_door(&self) -> bool {
        let awaits = |attempt: &Attempt| attempt.key.is_none() || attempt.proved.is_some();
        self.attempt.as_ref().is_some_and(awaits)
    }

    pub(super) fn handle_hello(&mut self, hello: &Hello<'_>) {
        if hello.version != VERSION {
            return self.deny(Denial::Version);
        }
        if !(1..=NAME_BYTES_MAX).contains(&hello.name.len()) {
            return self.deny(Denial::Unknown);
        }
        self.outputs.push_back(Output::WantKey {
            name: hello.name.into(),
        });
        let attempt = self.attempt.as_mut();
        if let Some(attempt) = attempt.filter(|attempt| attempt.is_begun_by(hello)) {
            // Request the key again, because it may have changed.
            attempt.key = None;
            return;
        }
        self.hellos += 1;
        let mut gateway_nonce = self.seed;
        let random = hmac(&self.seed, &[&self.hellos.to_le_bytes()]);
        gateway_nonce.copy_from_slice(&random[..8]);
        self.attempt = Some(Attempt {
            name: hello.name.into(),
            boot: hello.boot,
            device_nonce: hello.nonce,
            gateway_nonce,
            key: None,
            link: Link::new(self.address),
            proved: None,
        });
    }

    pub(super) fn challenge(&mut self, key: &Key) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        let is_sealed = self.rules.seal;
        let proved = attempt.greeting().prove_gateway(key, is_sealed);
        attempt.key = Some(*key);
        attempt.link.salt = proved.salt;
        let nonce = attempt.gateway_nonce;
        let sealer = || Sealer::new(key, &attempt.device_nonce, &nonce, false);
        attempt.link.sealer = is_sealed.then(sealer);
        self.send_packet(&Down::Challenge {
            is_sealed,
            nonce,
            proof: proved.proof,
        });
    }

    pub(super) fn handle_proof(&mut self, proof: &Proof<'_>) {
        let Some(attempt) = &mut self.attempt else {
            return self.welcome_again();
        };
        let Some(key) = &attempt.key else { return };
        let expected = attempt.greeting().prove_device(key, proof.said);
        let verified = parse_proof(proof.said).filter(|_| is_equal(&expected.proof, &proof.proof));
        let Some((proved, filters)) = verified else {
            self.counters.wrong_proofs += 1;
            return self.deny(Denial::Unknown);
        };
        self.outputs.push_back(Output::Opened {
            name: attempt.name.clone(),
            boot: u64::from_le_bytes(attempt.boot),
            first: proved.first,
            received: proved.received,
            filters,
        });
        attempt.proved = Some(proved);
    }

    /// Repeats WELCOME for a device that has not received it.
    ///
    /// If messages have arrived since, the device must start a new session instead. It may have
    /// been reset with the same random values, and mistaken delayed bytes of the old session for
    /// its own.
    fn welcome_again(&mut self) {
        match &self.open {
            Some(open) if open.is_untouched() => {
                let welcome = open.welcome(self.now_ms);
                self.send_packet(&Down::Welcome(welcome));
            }
            _ => self.ask_who(),
        }
    }

    pub(super) fn open_from(&mut self, next: u64, time_ms: u64, refused_filters: u8) {
        let proved = self.attempt.as_mut().and_then(|a| a.proved.take());
        let Some((attempt, proved)) = self.attempt.take_if(|_| proved.is_some()).zip(proved) else {
            return;
        };
        let welcome = Welcome {
            refused_filters,
            next,
            time_ms,
            window: self.rules.window,
            frame_bytes_max: self.rules.frame_bytes_max,
        };
        let open = Open::new(attempt.link, &proved, welcome, self.rules, self.now_ms);
        self.open = Some(open);
        let early = proved.from..=proved.from.saturating_add(WINDOW_MAX.into());
        if !early.contains(&next) {
            // Discard the messages sent with PROOF, because their low bytes would resolve to the
            // wrong numbers.
            self.held.clear();
        }
        self.send_packet(&Down::Welcome(welcome));
        if !self.rules.has_central {
            // There is no central to wait for, so release the messages of earlier sessions.
            self.handle_central(next);
        }
        // The device may already have carried out the pending command. The door submits whichever
        // one is due now.
        self.command = None;
    }
}

/// Parses the fields and filters of PROOF, or returns `None` if they are invalid.
fn parse_proof(bytes: &[u8]) -> Option<(ProofFields, Vec<String>)> {
    let mut fields = Reader::new(bytes);
    let mut proved = ProofFields {
        from: fields.number(),
        first: fields.number(),
        received: fields.number() as u32,
        frame_bytes_max: fields.number().min(FRAME_BYTES_MAX as u64) as usize,
        retained: None,
        keep_alive_ms: None,
    };
    let count = usize::from(fields.byte());
    if count > FILTERS_MAX {
        return None;
    }
    let filters: Vec<String> = (0..count).map(|_| fields.text().into()).collect();
    let optional = fields.rest();
    proved.retained = match optional {
        [1, ..] => Some(RetainedRequest::All),
        [2, ..] => Some(RetainedRequest::Rest),
        _ => None,
    };
    if let [_, low, high, ..] = *optional {
        let seconds = u16::from_le_bytes([low, high]);
        proved.keep_alive_ms = (seconds > 0).then_some(u64::from(seconds) * 1000);
    }
    let is_short = |filter: &String| filter.len() <= FILTER_BYTES_MAX;
    let is_valid = proved.first <= NUMBER_MAX && filters.iter().all(is_short);
    (is_valid && fields.is_whole()).then_some((proved, filters))
}
