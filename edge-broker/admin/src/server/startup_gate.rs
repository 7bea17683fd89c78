//! Holds requests for a moment between the opening of the admin socket and the gateway's start.
//!
//! ```text
//! folder locked ─▶ admin doors listen ─▶ log opened ─▶ MQTT port listens ─▶ the gateway enters
//!                  └──────── requests wait here, WAIT_MAX at most ────────┘
//! ```
//! So a script that sees the MQTT port can ask `status`. A log that is opened for long (a damaged
//! one is salvaged first) is told as such.

use std::sync::Arc;
use std::time::{Duration, Instant};

use door::within;
use host::units::show_age;
use smol::lock::OnceCell;

use crate::App;
use crate::report::{Degree, Doors, Report, Verdict};

/// How long a request waits for the gateway to run.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The running gateway, once it runs.
pub struct StartupGate {
    begun: Instant,
    doors: Doors,
    app: OnceCell<Arc<App>>,
}

impl StartupGate {
    /// Nobody is there yet.
    pub fn new(doors: Doors) -> StartupGate {
        StartupGate {
            begun: Instant::now(),
            doors,
            app: OnceCell::new(),
        }
    }

    /// The gateway runs.
    pub(crate) fn enter(&self, app: Arc<App>) {
        // Once: this is the only call.
        let _ = self.app.set_blocking(app);
    }

    /// The gateway if it runs now.
    pub(crate) fn app(&self) -> Option<&Arc<App>> {
        self.app.get()
    }

    /// The gateway, waited for.
    pub(crate) async fn wait(&self) -> Option<&Arc<App>> {
        within(WAIT_MAX, self.app.wait()).await
    }

    /// Why nothing can be asked yet.
    pub(crate) fn why(&self) -> String {
        let since = show_age(self.begun.elapsed().as_millis() as u64);
        format!("the log is being opened, for {since} so far")
    }

    /// All that is known before the log is open.
    pub fn report(&self) -> Report {
        Report {
            verdict: Verdict {
                degree: Degree::NotStoring,
                text: format!("Messages are not stored yet: {}.", self.why()),
            },
            version: env!("CARGO_PKG_VERSION").into(),
            pid: std::process::id(),
            up_s: self.begun.elapsed().as_secs(),
            time_ms: door::wall_ms(),
            doors: self.doors.clone(),
            ..Report::default()
        }
    }
}
