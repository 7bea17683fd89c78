//! The sessions of one line: of the device at its end, or of several that share it.

use std::io;

use firmware_client::gateway::{Counters, Line, LineRules, Output, Rules, Session};

use super::SerialSettings;
use super::metrics::Errors;

/// The address of a device that has its line for itself.
pub const ALONE: u8 = 0;

/// Sessions by the address of their device.
pub enum Sessions {
    /// One device; it has no address.
    One(Box<Session>, Rules),
    /// Several, which speak in turn.
    Many(Box<Line>, LineRules),
}

fn session(rules: Rules, now_ms: u64) -> io::Result<Session> {
    Ok(Session::new(rules, door::random()?, now_ms))
}

impl Sessions {
    /// One device at the end of a line.
    pub fn one(rules: Rules, now_ms: u64) -> io::Result<Sessions> {
        let session = session(rules, now_ms)?;
        Ok(Sessions::One(Box::new(session), rules))
    }

    /// The devices at the addresses of a serial line.
    pub fn many(rules: Rules, serial: &SerialSettings, now_ms: u64) -> io::Result<Sessions> {
        let rules = LineRules {
            baud: serial.baud,
            answer_ms: serial.answer_ms,
            rules,
            ..LineRules::default()
        };
        let line = Line::new(rules, &serial.addresses, door::random()?, now_ms);
        Ok(Sessions::Many(Box::new(line), rules))
    }

    /// The session of one device.
    pub fn get(&mut self, address: u8) -> Option<&mut Session> {
        match self {
            Sessions::One(session, _) => Some(session),
            Sessions::Many(line, _) => line.session(address),
        }
    }

    /// The rules of new sessions.
    pub fn rules(&mut self) -> &mut Rules {
        match self {
            Sessions::One(_, rules) => rules,
            Sessions::Many(_, rules) => &mut rules.rules,
        }
    }

    /// The addresses that have a session.
    pub fn addresses(&mut self) -> Vec<u8> {
        match self {
            Sessions::One(..) => vec![ALONE],
            Sessions::Many(line, _) => (1..=254).filter(|at| line.session(*at).is_some()).collect(),
        }
    }

    /// Ends a session without a word; the device hears that nobody knows it, and begins anew.
    pub fn restart(&mut self, address: u8, now_ms: u64) -> io::Result<()> {
        match self {
            Sessions::One(one, rules) => **one = session(*rules, now_ms)?,
            Sessions::Many(line, rules) => {
                let anew = session(rules.rules, now_ms)?.with_address(address);
                if let Some(session) = line.session(address) {
                    *session = anew;
                }
            }
        }
        Ok(())
    }

    /// Takes bytes from the line.
    pub fn handle_bytes(&mut self, now_ms: u64, bytes: &[u8]) {
        match self {
            Sessions::One(session, _) => session.handle_bytes(now_ms, bytes),
            Sessions::Many(line, _) => line.handle_bytes(now_ms, bytes),
        }
    }

    /// Does what is due.
    pub fn handle_tick(&mut self, now_ms: u64) {
        match self {
            Sessions::One(session, _) => session.handle_tick(now_ms),
            Sessions::Many(line, _) => line.handle_tick(now_ms),
        }
    }

    /// When something is due.
    pub fn deadline_ms(&self) -> Option<u64> {
        match self {
            Sessions::One(session, _) => session.deadline_ms(),
            Sessions::Many(line, _) => Some(line.deadline_ms()),
        }
    }

    /// The next thing to do, and for which device.
    pub fn poll_output(&mut self) -> Option<(u8, Output)> {
        match self {
            Sessions::One(session, _) => Some((ALONE, session.poll_output()?)),
            Sessions::Many(line, _) => line.poll_output(),
        }
    }

    /// The address of a device that has answered after the end of its turn.
    pub fn poll_late(&mut self) -> Option<u8> {
        match self {
            Sessions::One(..) => None,
            Sessions::Many(line, _) => line.poll_late(),
        }
    }

    /// The sums of all sessions. They fall when one is restarted.
    pub fn errors(&self) -> Errors {
        let add = |sum: Errors, one: Counters| Errors {
            repeats: sum.repeats + one.repeats,
            damaged: sum.damaged + one.damaged,
        };
        match self {
            Sessions::One(session, _) => add(Errors::default(), session.counters()),
            Sessions::Many(line, _) => line.counters().fold(Errors::default(), add),
        }
    }

    /// The whole frames of all sessions.
    pub fn frames(&self) -> u64 {
        match self {
            Sessions::One(session, _) => session.counters().frames,
            Sessions::Many(line, _) => line.counters().map(|one| one.frames).sum(),
        }
    }

    /// Bytes for the line. A zero in front ends whatever else the device has heard, such as the
    /// text of a console on the same port.
    pub fn take_bytes(&mut self, now_ms: u64) -> Vec<u8> {
        match self {
            Sessions::One(session, _) => {
                let mut bytes = session.take_bytes();
                if !bytes.is_empty() {
                    bytes.insert(0, 0);
                }
                bytes
            }
            Sessions::Many(line, _) => line.take_bytes_at(now_ms),
        }
    }
}
