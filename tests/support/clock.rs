//! The clocks of a gateway's machine in a test's hand: `../shim/clock.c` adds what a file says.
//!
//! A thread that sleeps wakes after the real time that it asked for. Only the timers of async tasks
//! fire within milliseconds after time was skipped.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

pub const HOUR: Duration = Duration::from_secs(3600);
pub const DAY: Duration = Duration::from_secs(24 * 3600);

/// How long a machine takes from its boot to the start of the gateway.
const BOOTING: Duration = Duration::from_secs(20);

/// The date, the time since boot and the boot id of one machine. They outlive its gateway.
pub struct Clocks {
    path: PathBuf,
    page: File,
    /// The time that the test has skipped.
    skipped_ms: AtomicI64,
    /// How far the date is ahead of the true one.
    error_ms: AtomicI64,
    uptime_ahead_ms: AtomicI64,
}

/// The time on this machine's clock.
pub fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("a clock after 1970").as_millis() as i64
}

/// The shim moves the uptime only on x86-64. `EDGE_MOVE_UPTIME=0` shows what happens elsewhere.
pub fn can_move_uptime() -> bool {
    cfg!(target_arch = "x86_64") && crate::setting("EDGE_MOVE_UPTIME", 1) == 1
}

impl Clocks {
    /// The real machine with a date that shows `shown_ms` now; the file is made at `path`.
    pub fn showing(path: &Path, shown_ms: i64) -> Clocks {
        fs::write(path, [0_u8; 4096]).expect("a file for the clocks");
        let clocks = Clocks {
            path: path.to_path_buf(),
            page: File::options().write(true).open(path).expect("the clocks"),
            skipped_ms: AtomicI64::new(0),
            error_ms: AtomicI64::new(0),
            uptime_ahead_ms: AtomicI64::new(0),
        };
        clocks.step(shown_ms - wall_ms());
        clocks
    }

    /// A machine of its own, which has the right date and has been up for so long.
    pub fn up_for(path: &Path, uptime: Duration) -> Clocks {
        let clocks = Clocks::showing(path, wall_ms());
        clocks.set_right();
        clocks.boot(uptime);
        clocks
    }

    /// Lets time pass at once while the machine is on, whether its gateway runs or not.
    pub fn pass(&self, time: Duration) {
        self.uptime_ahead_ms.fetch_add(millis(time), SeqCst);
        self.skipped_ms.fetch_add(millis(time), SeqCst);
        self.write();
    }

    /// Begins so long ago, so that the date is the real one again when that time has passed. Its
    /// gateway must not run yet.
    pub fn begin_earlier(&self, time: Duration) {
        self.skipped_ms.fetch_sub(millis(time), SeqCst);
        self.write();
    }

    /// Boots the machine anew after this time without power. Its gateway must have ended.
    pub fn reboot_after(&self, off: Duration) {
        self.skipped_ms.fetch_add(millis(off), SeqCst);
        self.boot(BOOTING);
    }

    /// Makes it another boot, which has lasted so long. Its gateway must have ended.
    pub fn boot(&self, uptime: Duration) {
        assert!(can_move_uptime(), "begin this test with needs_uptime!()");
        let real = Duration::try_from(clock_gettime(ClockId::Monotonic)).expect("an uptime");
        let ahead_ms = millis(uptime) - millis(real);
        self.uptime_ahead_ms.store(ahead_ms, SeqCst);
        self.write();
        let boot_id = fastrand::u64(1..).to_ne_bytes();
        self.page.write_all_at(&boot_id, 16).expect("the clocks");
    }

    /// From now on the date is ahead of the true one by so much.
    pub fn step(&self, ahead_ms: i64) {
        self.error_ms.store(ahead_ms, SeqCst);
        self.write();
    }

    /// From now on the date is the true one.
    pub fn set_right(&self) {
        self.step(0);
    }

    /// The true date: the real one plus the time that was skipped.
    pub fn true_ms(&self) -> i64 {
        wall_ms() + self.skipped_ms.load(SeqCst)
    }

    /// The environment that loads them.
    pub fn environment(&self) -> Vec<(String, String)> {
        static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
        let library = LIBRARY.get_or_init(|| super::shim::compiled("clock"));
        let text = |path: &Path| path.to_str().expect("a path in UTF-8").to_owned();
        vec![
            ("LD_PRELOAD".to_owned(), text(library)),
            ("EDGE_CLOCK".to_owned(), text(&self.path)),
        ]
    }

    fn write(&self) {
        let date_ahead_ms = self.skipped_ms.load(SeqCst) + self.error_ms.load(SeqCst);
        let ahead = [date_ahead_ms, self.uptime_ahead_ms.load(SeqCst)].map(i64::to_ne_bytes);
        let written = self.page.write_all_at(ahead.as_flattened(), 0);
        written.expect("the clocks");
    }
}

fn millis(time: Duration) -> i64 {
    time.as_millis() as i64
}
