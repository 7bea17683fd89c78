//! The programs around the cameras, which give commands and report their state.
//!
//! They are the clients of [`test_support::control`], whose judge allows no old command and no
//! false last state. They use the cameras' login, so their messages stay in the house.

use std::thread::sleep;
use std::time::{Duration, Instant};

use test_support::clock::Clocks;
use test_support::control::{Account, Control, Moment};
use test_support::lan::Lan;
use test_support::process::TIMEOUT;

use super::devices::Logins;
use super::setup::PLACE;

/// The number of commands that wait for the screen while the cable is out.
const BACKLOG: usize = 1000;

const KEEP_ALIVE_S: u16 = 1;

pub struct Flows {
    control: Control,
    begun: Instant,
}

impl Flows {
    pub fn new(logins: &Logins) -> Flows {
        let account = Account {
            root: "frigate/flows",
            login: Some(("frigate".to_owned(), logins.of("frigate").to_owned())),
        };
        Flows {
            control: Control::new(Lan::door(PLACE), account),
            begun: Instant::now(),
        }
    }

    /// The gateway is about to stop.
    pub fn note_fault(&mut self) {
        self.control.note_fault();
    }

    /// Lets newcomers subscribe and the others return, judges what all get, and changes the states.
    pub fn judge(&mut self, clocks: &Clocks) {
        self.judge_with(true, clocks);
    }

    /// The same without a change of the states, which a restart on a faulty card would undo.
    pub fn judge_commands(&mut self, clocks: &Clocks) {
        self.judge_with(false, clocks);
    }

    fn judge_with(&mut self, changes_states: bool, clocks: &Clocks) {
        let door = Lan::door(PLACE);
        self.control.add_newcomers("the gateway", door);
        self.until(clocks, Control::poll);
        self.give_commands(1, clocks);
        self.await_subscribers(clocks);
        self.control.caught_up(true, now(self.begun, clocks));
        if changes_states {
            self.control.change_states(door).unwrap();
            self.await_subscribers(clocks);
        }
        self.control.dismiss_newcomers();
        let violations = self.control.judge.violations();
        assert!(violations.is_empty(), "{violations:#?}");
    }

    /// Cuts the screen and the reporters off for longer than a keep-alive. The screen returns last,
    /// so the wills wait for it behind many commands, and one of the births does not wait.
    pub fn pull_cable(&mut self, clocks: &Clocks) {
        let door = Lan::door(PLACE);
        self.control.set_screen_away(true);
        self.give_commands(BACKLOG, clocks);
        self.control.keep_alive_s = KEEP_ALIVE_S;
        self.control.move_reporters(door);
        self.until(clocks, Control::poll);
        for mut connection in self.control.silence_reporters(door) {
            let closed = connection.until_closed(TIMEOUT);
            closed.expect("the gateway ends a silent connection");
        }
        self.control.keep_alive_s = 0;
        self.until(clocks, Control::poll);
        self.control.set_screen_away(false);
        self.judge(clocks);
    }

    fn give_commands(&mut self, count: usize, clocks: &Clocks) {
        let now = || now(self.begun, clocks);
        self.control.command(Lan::door(PLACE), count, now).unwrap();
    }

    #[track_caller]
    fn await_subscribers(&mut self, clocks: &Clocks) {
        self.until(clocks, |control, now| {
            control.poll(now)?;
            control.lacks()
        });
    }

    /// Unlike the owner's looks, these attempts start no program, so they come often.
    #[track_caller]
    fn until(&mut self, clocks: &Clocks, attempt: fn(&mut Control, Moment) -> Result<(), String>) {
        let begun = Instant::now();
        while let Err(why) = attempt(&mut self.control, now(self.begun, clocks)) {
            assert!(begun.elapsed() < TIMEOUT, "for {TIMEOUT:?}, {why}");
            sleep(Duration::from_millis(10));
        }
    }
}

fn now(begun: Instant, clocks: &Clocks) -> Moment {
    Moment {
        true_ms: clocks.true_ms(),
        real_ms: begun.elapsed().as_millis() as i64,
    }
}
