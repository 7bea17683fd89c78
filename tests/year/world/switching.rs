//! The part of each round that is about commands and states, and the faults that aim at them.
//!
//! In these faults one gateway misses commands, which the valve acknowledges at another. The valve
//! and some newcomers then come to the first gateway before it has copied what it missed.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use test_support::control::ACKS_STORED_MS;
use test_support::mqtt::SOON;

use super::{BURST_BYTES, TIMEOUT, World};
use crate::schedule::{Port, Whom};
use crate::site::Machine;

/// The number of commands that a gateway misses.
const MISSED_COMMANDS: usize = 20;

/// The reporters' keep-alive when a cable is pulled. The gateway waits half as long again.
const KEEP_ALIVE_S: u16 = 2;

/// The time that subscribers get once the year has a violation, and so fails in any case.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

impl World {
    /// Lets newcomers subscribe at each gateway that runs, and the other clients return.
    pub(super) fn connect_control(&mut self) {
        let gateways = Vec::from_iter(self.site.running().map(Machine::mqtt));
        self.control.choose_among(&gateways);
        for machine in self.site.running() {
            self.control.add_newcomers(&machine.name, machine.mqtt());
        }
        // The second poll subscribes those that have their CONNACK at once. The others may have to
        // wait for a leader, while the round goes on.
        for _ in 0..2 {
            let _ = self.control.poll(self.now().into());
        }
    }

    /// Judges the states that the last event has left, and then changes them.
    pub(super) fn switch(&mut self) {
        let address = self.sensor_address();
        self.await_connections();
        self.command(address, 1);
        self.await_subscribers();
        let is_whole = self.site.machines.iter().all(Machine::runs);
        self.control.caught_up(is_whole, self.now().into());
        self.until(|world, _| world.control.change_states(address));
        self.await_subscribers();
        self.control.dismiss_newcomers();
    }

    /// Starts the gateway that does not run, after it has missed commands among many pictures.
    pub(super) fn return_far_behind(&mut self, port: Port) {
        let absent = self.site.machines.iter().position(|it| !it.runs()).unwrap();
        let Some(partner) = self.site.running().next().map(Machine::mqtt) else {
            return self.site.machines[absent].start();
        };
        self.send_pictures(BURST_BYTES);
        self.give_commands(partner, |world| world.send_pictures(BURST_BYTES));
        if port == Port::ForwardsLate {
            self.site.machines[absent].cable.pull();
        }
        self.site.machines[absent].start();
        self.control.move_screen(self.site.machines[absent].mqtt());
        self.come_to(absent, partner);
        if port == Port::ForwardsLate {
            self.site.machines[absent].cable.plug_in();
        }
    }

    /// Cuts a gateway off from its site and from the reporters for longer than their keep-alive.
    /// The screen stays with it. The reporters of a single gateway return before it misses them.
    pub(super) fn pull_cable(&mut self, whom: Whom) {
        let cut_off = self.choose(whom).start;
        let next = (cut_off + 1) % self.site.machines.len();
        let [address, partner] = [cut_off, next].map(|at| self.site.machines[at].mqtt());
        self.control.keep_alive_s = KEEP_ALIVE_S;
        self.control.move_reporters(address);
        self.control.move_screen(address);
        self.control.move_valve(partner);
        self.await_subscribers();

        self.queue.note_restart();
        self.control.note_fault();
        self.site.machines[cut_off].cable.pull();
        let silent = self.control.silence_reporters(partner);
        sleep(Duration::from_secs(KEEP_ALIVE_S.into()));
        self.control.keep_alive_s = 0;
        self.await_connections();
        for mut connection in silent {
            let closed = connection.until_closed(SOON);
            closed.expect("the gateway ends a silent connection");
        }
        if next != cut_off {
            self.until(|world, _| world.site.goes_on_without(cut_off));
            self.give_commands(partner, |_| {});
            self.come_to(cut_off, partner);
        }
        self.site.machines[cut_off].cable.plug_in();
        // The wills are in the log when no gateway has a spool.
        self.until(|world, now| {
            let _ = world.control.poll(now.into());
            world.site.is_whole()
        });
    }

    /// Gives commands and changes the states, and waits until the valve's acknowledgements are old.
    fn give_commands(&mut self, address: SocketAddr, meanwhile: fn(&mut World)) {
        self.command(address, MISSED_COMMANDS);
        self.until(|world, _| world.control.change_states(address));
        self.await_valve();
        let acknowledged = Instant::now();
        meanwhile(self);
        let stored_within = Duration::from_millis(ACKS_STORED_MS as u64);
        sleep(stored_within.saturating_sub(acknowledged.elapsed()));
        self.await_valve();
        self.control.caught_up(false, self.now().into());
    }

    /// Brings the valve and newcomers to a gateway. They have to get the partner's next command.
    fn come_to(&mut self, gateway: usize, partner: SocketAddr) {
        let machine = &self.site.machines[gateway];
        self.control.move_valve(machine.mqtt());
        if machine.cable.is_out() {
            self.control.note_no_leader(machine.mqtt());
        }
        self.control.add_newcomers(&machine.name, machine.mqtt());
        self.await_connections();
        self.command(partner, 1);
    }

    fn command(&mut self, address: SocketAddr, count: usize) {
        self.until(|world, _| {
            let (began, skipped) = (world.began, world.skipped);
            let now = || skipped.after(began.elapsed()).into();
            world.control.command(address, count, now)
        });
    }

    pub(super) fn await_connections(&mut self) {
        self.until(|world, now| world.control.poll(now.into()));
    }

    fn await_valve(&mut self) {
        self.until(|world, now| {
            world
                .control
                .poll(now.into())
                .and(world.control.valve_lacks())
        });
    }

    /// Waits until the subscribers lack nothing, or notes what they lack as violations.
    fn await_subscribers(&mut self) {
        let has_failed = !self.control.judge.violations().is_empty();
        let timeout = if has_failed {
            SHORT_TIMEOUT
        } else {
            TIMEOUT / 2
        };
        let began = Instant::now();
        let is_true = self.until(|world, now| {
            world.control.poll(now.into())?;
            match world.control.lacks() {
                Ok(()) => Ok(true),
                Err(_) if began.elapsed() > timeout => Ok(false),
                Err(why) => Err(why),
            }
        });
        if !is_true {
            self.control.give_up(self.now().into());
            self.await_connections();
        }
    }
}
