//! A common interface to the protocol sessions of a connection, whether it has one device or
//! several.

use std::io;

use firmware_client::gateway::{Counters, Line, LineRules, Output, Rules, Session};

use super::SerialSettings;
use super::metrics::Errors;

/// The address used for a device that does not share its line.
pub const SOLE_ADDRESS: u8 = 0;

/// Sessions by the address of their device.
pub enum Sessions {
    /// A single device, which has no address.
    One(Box<Session>, Rules),
    /// Several devices, which take turns to send.
    Many(Box<Line>, LineRules),
}

fn session(rules: Rules, now_ms: u64) -> io::Result<Session> {
    Ok(Session::new(rules, base::random()?, now_ms))
}

impl Sessions {
    /// Creates the session for a line with a single device.
    pub fn one(rules: Rules, now_ms: u64) -> io::Result<Sessions> {
        let session = session(rules, now_ms)?;
        Ok(Sessions::One(Box::new(session), rules))
    }

    /// Creates a session for each address of a shared serial line.
    pub fn many(rules: Rules, serial: &SerialSettings, now_ms: u64) -> io::Result<Sessions> {
        let rules = LineRules {
            baud: serial.baud,
            answer_ms: serial.answer_ms,
            rules,
            ..LineRules::default()
        };
        let line = Line::new(rules, &serial.addresses, base::random()?, now_ms);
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
            Sessions::One(..) => vec![SOLE_ADDRESS],
            Sessions::Many(line, _) => (1..=254).filter(|at| line.session(*at).is_some()).collect(),
        }
    }

    /// Resets a session silently. On its next frame the device learns that its session is unknown,
    /// and starts a new one.
    pub fn restart(&mut self, address: u8, now_ms: u64) -> io::Result<()> {
        match self {
            Sessions::One(one, rules) => **one = session(*rules, now_ms)?,
            Sessions::Many(line, rules) => {
                let fresh = session(rules.rules, now_ms)?.with_address(address);
                if let Some(session) = line.session(address) {
                    *session = fresh;
                }
            }
        }
        Ok(())
    }

    /// Processes bytes received from the line.
    pub fn handle_bytes(&mut self, now_ms: u64, bytes: &[u8]) {
        match self {
            Sessions::One(session, _) => session.handle_bytes(now_ms, bytes),
            Sessions::Many(line, _) => line.handle_bytes(now_ms, bytes),
        }
    }

    /// Handles any timers that have expired.
    pub fn handle_tick(&mut self, now_ms: u64) {
        match self {
            Sessions::One(session, _) => session.handle_tick(now_ms),
            Sessions::Many(line, _) => line.handle_tick(now_ms),
        }
    }

    /// When `handle_tick` must next be called.
    pub fn deadline_ms(&self) -> Option<u64> {
        match self {
            Sessions::One(session, _) => session.deadline_ms(),
            Sessions::Many(line, _) => Some(line.deadline_ms()),
        }
    }

    /// Returns the next output of any session, with the address of its device.
    pub fn poll_output(&mut self) -> Option<(u8, Output)> {
        match self {
            Sessions::One(session, _) => Some((SOLE_ADDRESS, session.poll_output()?)),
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

    /// The error counts summed over all sessions. They decrease when a session is restarted.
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

    /// The number of valid frames that all sessions have received.
    pub fn frames(&self) -> u64 {
        match self {
            Sessions::One(session, _) => session.counters().frames,
            Sessions::Many(line, _) => line.counters().map(|one| one.frames).sum(),
        }
    }

    /// Returns the bytes to send. A leading zero terminates anything else that the device has
    /// received, such as console text on the same port.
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
