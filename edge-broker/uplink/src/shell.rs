//! What every running uplink does around its protocol: it runs only at the leader, counts its
//! traffic, survives a panic, and stops in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::{Signal, background, wall_ms, within};
use edge_site::{CommittedPlans, Cursor, CursorKind, Site};
use smol::future::FutureExt;

use crate::resend::Gate;
use crate::{Guard, Label, Meter, Ms, UplinkStatus, leadership};

/// The longest wait for an uplink to stop. Each kind waits less than this for its last responses.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before the site is asked for the plans again, after it has refused them.
const PLANS_PAUSE: Duration = Duration::from_millis(100);
/// How often the traffic of an idle link is recorded. So few bytes do not justify more commits.
const RECORD_LINK_MS: Ms = 600_000;

/// The state that all kinds of running uplink have in common.
pub struct Shell {
    /// The uplink's name and protocol.
    pub label: Label,
    /// The log.
    pub site: Site,
    /// The uplink's position in the log.
    pub cursor: Cursor,
    /// Counts the traffic of all its connections.
    pub meter: Arc<Meter>,
    /// Holds new records of a partition back while older ones are sent again.
    pub gate: Gate,
    /// Catches a panic of the uplink's tasks, so that the status can show it.
    pub guard: Guard,
    /// The moment from which [`Shell::now`] counts.
    pub started: Instant,
    /// Given when the uplink is to stop.
    pub stopping: Signal,
    stopped: Signal,
    month_bytes_max: Option<u64>,
    link_recorded_at: AtomicU64,
}

impl Shell {
    /// Creates the shell of the uplink that `cursor` is named after.
    pub fn new(site: Site, cursor: Cursor, kind: CursorKind, gb_per_month_max: f64) -> Arc<Shell> {
        let meter = Arc::<Meter>::default();
        meter.resume(cursor.link());
        Arc::new(Shell {
            label: Label::new(cursor.name(), kind),
            site,
            cursor,
            meter,
            gate: Gate::default(),
            guard: Guard::default(),
            started: Instant::now(),
            stopping: Signal::default(),
            stopped: Signal::default(),
            month_bytes_max: Some((gb_per_month_max * 1e9) as u64).filter(|bytes| *bytes > 0),
            link_recorded_at: AtomicU64::new(0),
        })
    }

    /// The time on the uplink's monotonic clock.
    pub fn now(&self) -> Ms {
        self.started.elapsed().as_millis() as Ms
    }

    /// Spawns the uplink's main task, which runs one term after each [`Shell::next_term`].
    pub fn spawn(self: &Arc<Self>, terms: impl Future<Output = ()> + Send + 'static) {
        let shell = self.clone();
        let task = background::spawn(async move {
            shell.guard.run("uplink", terms).await;
            shell.record_link();
            shell.stopped.give();
        });
        task.detach();
    }

    /// Waits until this gateway leads and has applied all that earlier leaders committed. Returns
    /// `None` once the uplink is to stop.
    pub async fn next_term(&self) -> Option<CommittedPlans> {
        let stopped = async {
            self.stopping.given().await;
            None
        };
        let leads = async {
            loop {
                leadership::gained(&self.site).await;
                self.cursor.ready().await;
                if let Ok(plans) = self.cursor.plans().await {
                    self.meter.resume(self.cursor.link());
                    return Some(plans);
                }
                smol::Timer::after(PLANS_PAUSE).await;
            }
        };
        stopped.or(leads).await
    }

    /// Whether the uplink is to stop.
    pub fn is_stopping(&self) -> bool {
        let context = std::task::Context::from_waker(std::task::Waker::noop());
        self.stopping.poll(&context).is_ready()
    }

    /// Stops sending, and waits until the uplink has recorded the responses that were in flight.
    pub async fn stop(&self) {
        self.stopping.give();
        within(STOP_TIMEOUT, self.stopped.given()).await;
    }

    /// The time at which the traffic is to be recorded, unless progress has caused that before.
    pub fn link_due_at(&self) -> Ms {
        self.link_recorded_at.load(Ordering::Relaxed) + RECORD_LINK_MS
    }

    /// Records the traffic since the last call with the cursor.
    pub fn record_link(&self) {
        self.link_recorded_at.store(self.now(), Ordering::Relaxed);
        if let Some(used) = self.meter.take(wall_ms()) {
            self.cursor.record_link(used);
        }
    }

    /// Adds the traffic, and a panic if there was one, to the status that a core reports.
    pub fn complete(&self, mut status: UplinkStatus) -> UplinkStatus {
        status.link = self.meter.status(wall_ms());
        status.link.month_bytes_max = self.month_bytes_max;
        if let Some(panic) = self.guard.failure(&self.label) {
            status.reachable = false;
            status.failure = Some(panic);
        }
        status
    }
}
