//! A blackout right after acknowledgements, from which the machines return one by one.
//!
//! The first gateway has no leader, and may not know that the end of its log was committed. So the
//! panel gets new messages from the spool while older ones are still to come from the log.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use super::World;
use crate::schedule::{First, Whom};
use crate::streams::Stream;

/// The number of messages that are acknowledged just before the power fails.
const LAST_MESSAGES: usize = 20;

/// The time that a message gets to reach the panel. Without a leader it may rightly wait.
const DELIVERY: Duration = Duration::from_millis(200);

impl World {
    pub(super) fn black_out(&mut self, whom: Whom) {
        self.wait_for_counts();
        self.last_to_acknowledge = self.choose(whom).start;
        let address = self.site.machines[self.last_to_acknowledge].mqtt();
        for _ in 0..LAST_MESSAGES {
            self.publish_at(address, Stream::Telemetry, None);
        }
        self.site.black_out();
        self.sessions[0].cut_power();
        self.sensor.disconnect();
    }

    pub(super) fn boot_one_by_one(&mut self, first: First) {
        let count = self.site.machines.len();
        let first = (self.last_to_acknowledge + usize::from(first == First::Other)) % count;
        let address = self.site.machines[first].mqtt();
        let before_referee = self.rng.usize(..count);
        for step in 0..count {
            self.site.machines[(first + step) % count].start();
            self.connect_control();
            self.publish_and_read(address);
            self.await_connections();
            if let Some(referee) = &mut self.site.referee
                && step == before_referee
            {
                referee.boot();
                self.publish_and_read(address);
            }
        }
        // The sensor returns to its usual gateway only when no spool has its messages.
        self.until(|world, _| world.site.is_whole());
        self.sensor.disconnect();
    }

    fn publish_and_read(&mut self, address: SocketAddr) {
        let read = |world: &mut World, now| world.sessions[0].read(address, &mut world.oracle, now);
        self.until(read);
        self.publish_at(address, Stream::Telemetry, None);
        sleep(DELIVERY);
        self.until(read);
    }
}
