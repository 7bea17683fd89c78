//! The machines of a test's gateways: each has clocks of its own, and they grow old together.
//!
//! Their uptimes differ by months, as in a real plant. A test that needs old gateways starts them
//! [`AGE`] in the past, so the date is the real one again when the test's own work begins.
//! Where the uptime cannot be moved, the gateways stay young.

use std::time::Duration;

use crate::clock::{Clocks, DAY, can_move_uptime, wall_ms};
use crate::gateway::Gateway;
use crate::gateways::AGREED;
use crate::{scratch, wait_until};

/// A day more than the default retention.
pub const AGE: Duration = DAY.saturating_mul(8);

/// By the number of the machine, from 1. A successor may have more uptime than a leader, or less.
const UPTIME_DAYS: [u32; 6] = [100, 300, 30, 400, 200, 500];

pub struct Machines {
    clocks: Vec<Clocks>,
    _folder: tempfile::TempDir,
}

impl Machines {
    #[allow(clippy::new_without_default)]
    pub fn new() -> Machines {
        let folder = scratch();
        let clocks = UPTIME_DAYS.map(|days| {
            let file = folder.path().join(days.to_string());
            match can_move_uptime() {
                true => Clocks::up_for(&file, DAY * days),
                false => Clocks::showing(&file, wall_ms()),
            }
        });
        Machines {
            clocks: clocks.into(),
            _folder: folder,
        }
    }

    /// The clocks of one machine, counted from 1.
    pub fn clocks(&self, number: u8) -> &Clocks {
        &self.clocks[usize::from(number) - 1]
    }

    /// Boots a machine anew. Its gateway must have ended.
    pub fn reboot(&self, number: u8) {
        if can_move_uptime() {
            self.clocks(number).reboot_after(Duration::ZERO);
        }
    }

    /// Sets all machines back by [`AGE`], before the gateways start that are to grow old.
    pub fn begin_earlier(&self) {
        self.movable().for_each(|it| it.begin_earlier(AGE));
    }

    /// Lets these gateways run for so long. Each has written to its log since when this returns, so
    /// the log has counted that time, and the links of a site are back.
    pub fn run_for<'a>(&self, time: Duration, gateways: impl IntoIterator<Item = &'a Gateway>) {
        self.movable().for_each(|it| it.pass(time));
        for gateway in gateways {
            let topic = format!("time-{}", fastrand::u32(..));
            for (verb, exists) in [("create", true), ("delete", false)] {
                wait_until("a write after the time has passed", AGREED, || {
                    gateway.run(&["topic", verb, &topic]).status.success()
                        || gateway.ask(&["topic", "list"]).contains(&topic) == exists
                });
            }
        }
    }

    /// Starts gateways on these machines, and gives them when they have run for [`AGE`].
    pub fn aged<const N: usize>(&self, start: impl FnOnce() -> [Gateway; N]) -> [Gateway; N] {
        self.begin_earlier();
        let gateways = start();
        self.run_for(AGE, &gateways);
        gateways
    }

    fn movable(&self) -> impl Iterator<Item = &Clocks> {
        self.clocks.iter().filter(|_| can_move_uptime())
    }
}
