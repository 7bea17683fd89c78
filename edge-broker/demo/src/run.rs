//! Drives a demo scenario: runs its script, starts the devices, and updates the screen.
//!
//! ```text
//!  devices start ─▶ step, poll, poll, step, poll … ─▶ devices stop ─▶ settle ─▶ finish
//! ```
//! There are two scenarios: `single` has one gateway and its central cluster, and `pair` has two
//! gateways.

use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use admin::api::EarlierPoint;
use host::signals;
use load_generator::{Field, Plan};
use signal_hook::consts::SIGHUP;
use smol::Timer;

use super::check::{Found, check};
use super::disk::Folder;
use super::gateway::GatewaySpec;
use super::payloads::Payloads;
use super::picture::Head;
use super::report::{self, Facts};
use super::screen::Screen;
use super::{DemoArgs, dashboard, plan, text};

/// The maximum number of unacknowledged messages per device.
const OUTSTANDING_MAX: usize = 1_000;
const TICK: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After the script ends, the demo stops waiting once there has been no progress for this long.
const STALL_MAX: Duration = Duration::from_secs(15);
/// The exit code after an interruption: 128 + SIGINT, by shell convention.
const INTERRUPTED: u8 = 130;

/// A demo that can be played.
pub trait Scenario {
    /// Something that the scenario does to its gateways.
    type Step: Copy + 'static;

    /// Each step with its time in seconds, for a run of 30 s.
    const SCRIPT: &[(u64, Self::Step)];

    /// The state common to all scenarios.
    fn run(&mut self) -> &mut Run;
    /// The header lines of the output.
    fn head(&self) -> String;
    /// Performs one step of the script.
    async fn act(&mut self, step: Self::Step) -> io::Result<()>;
    /// Polls the current statistics, and updates the display.
    async fn poll(&mut self);
    /// The number of acknowledged messages that have not yet reached all destinations.
    fn backlog(&self) -> u64;
    /// Reads the stored messages back, checks them, and prints the result.
    async fn finish(&mut self) -> io::Result<ExitCode>;
    /// The shell commands with which the user can inspect the demo's folder afterwards.
    fn inspection_commands(&self) -> String;
    /// The gateways, ready to be started again after [`Scenario::finish`], each with the points of
    /// its charts.
    fn reopen(&mut self) -> Vec<(GatewaySpec, Vec<EarlierPoint>)>;
}

/// The state common to all scenarios.
pub struct Run {
    /// The devices.
    pub field: Arc<Field>,
    /// Standard output.
    pub screen: Screen,
    /// The options of this run.
    pub head: Head,
    /// Whether to damage the log before it is read back.
    pub tamper: bool,
    /// Whether the gateways keep running after the check, to show their dashboard.
    shows_dashboard: bool,
    /// The wall-clock time and the name of each step so far, which the dashboard's charts mark.
    events: Vec<(i64, String)>,
    interrupted: Arc<AtomicBool>,
    started_at: Instant,
    /// How long the script has spent waiting.
    delay: Duration,
    polled_at: Option<Instant>,
    /// The second of the last line that was printed.
    printed_s: Option<u64>,
}

impl Run {
    /// A run that has not begun. Its devices connect to the MQTT addresses `doors`.
    pub fn new(
        args: &DemoArgs,
        seed: u64,
        doors: Vec<SocketAddr>,
        screen: Screen,
        interrupted: Arc<AtomicBool>,
    ) -> Run {
        let load = Plan {
            devices: args.devices as u32,
            window: OUTSTANDING_MAX,
            interval: Duration::from_secs_f64(args.devices as f64 / args.rate as f64),
            messages_each: None,
        };
        Run {
            field: Field::new(doors, load, Arc::new(Payloads { seed })),
            screen,
            head: Head {
                devices: args.devices,
                rate: args.rate,
                seconds: args.seconds,
                seed,
            },
            tamper: args.tamper,
            shows_dashboard: args.dashboard,
            events: Vec::new(),
            interrupted,
            started_at: Instant::now(),
            delay: Duration::ZERO,
            polled_at: None,
            printed_s: None,
        }
    }

    /// Time since the start.
    pub fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Delays the rest of the script by `waited`.
    pub fn delay_script(&mut self, waited: Duration) {
        self.delay += waited;
    }

    /// Whether a signal has interrupted the demo.
    pub fn interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    fn is_before(&self, at: Duration) -> bool {
        self.elapsed() < at + self.delay
    }

    /// Shows an event that happens now.
    pub fn event(&mut self, what: &str, detail: &str) {
        self.events.push((base::wall_ms(), what.to_owned()));
        self.event_at(self.elapsed(), what, detail);
    }

    /// Shows an event with its time since the start.
    pub fn event_at(&mut self, at: Duration, what: &str, detail: &str) {
        self.screen.print_event(&format!(
            "  {:>4.1} s  {what:<21}{detail}",
            at.as_secs_f64()
        ));
    }

    /// Stops the devices from publishing new messages.
    pub fn stop_devices(&mut self) {
        self.field.stop();
        let published = text::count(self.field.book().published);
        self.event("devices stop", &format!("{published} messages published"));
    }

    /// Checks `found` against what the devices sent, prints the report, and returns the exit code.
    pub fn conclude(&mut self, found: &Found, facts: &Facts) -> ExitCode {
        let seed = self.head.seed;
        let findings = check(&self.field.book(), &Payloads { seed }, found);
        let text = report::report(&findings, facts);
        self.screen.print_text(&format!("\n{text}"));
        self.screen.print_json(&report::json(&findings, facts));
        ExitCode::from(u8::from(!report::pass(&findings, facts)))
    }

    /// Redraws the display on a terminal. Otherwise prints one status line per second.
    pub fn show(&mut self, picture: impl FnOnce(&Head) -> String, line: impl FnOnce() -> String) {
        let second = Some(self.elapsed().as_secs());
        if self.screen.terminal() {
            self.screen.draw(&picture(&self.head));
        } else if self.printed_s != second {
            self.printed_s = second;
            self.screen.print_text(&line());
        }
    }
}

/// Returns a flag that is set when a termination signal arrives.
pub fn interruption() -> io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    // Include SIGHUP, so that closing the terminal does not leave a gateway running.
    for signal in signals::STOP.into_iter().chain([SIGHUP]) {
        signal_hook::flag::register(signal, interrupted.clone())?;
    }
    Ok(interrupted)
}

/// Runs a scenario to its end. Any gateways still running are then killed, before their folder is
/// removed.
pub async fn play(mut demo: impl Scenario, folder: &Folder) -> io::Result<ExitCode> {
    if folder.in_memory() {
        let path = folder.path().display();
        let hint = format!("{path} is in memory: set TMPDIR to a folder on a disk\n");
        demo.run().screen.print_text(&hint);
    }
    if demo.run().shows_dashboard {
        let hint = "The link to the dashboard follows after the check.\n";
        demo.run().screen.print_text(hint);
    }
    let mut code = follow_script(&mut demo).await;
    if demo.run().shows_dashboard && code.is_ok() && !demo.run().interrupted() {
        let (gateways, run) = (demo.reopen(), demo.run());
        let shown = dashboard::show(
            &gateways,
            &run.events,
            &run.head,
            &mut run.screen,
            &run.interrupted,
        );
        code = shown.await.and(code);
    }
    if folder.is_kept() {
        let text = demo.inspection_commands();
        demo.run().screen.print_text(&text);
    }
    code
}

async fn follow_script<S: Scenario>(demo: &mut S) -> io::Result<ExitCode> {
    let head = demo.head();
    let run = demo.run();
    if !run.screen.terminal() {
        run.screen.print_text(&head);
    }
    run.started_at = Instant::now();
    let (devices, seconds) = (run.field.start(), run.head.seconds);
    for (at, step) in plan::stretch(S::SCRIPT, seconds) {
        if run_until(demo, at).await {
            demo.act(step).await?;
        }
    }
    if !run_until(demo, Duration::from_secs(seconds)).await {
        demo.run()
            .screen
            .print_text("interrupted: nothing was checked\n");
        return Ok(ExitCode::from(INTERRUPTED));
    }
    settle(demo).await;
    drop(devices);
    demo.finish().await
}

/// Updates the display until the script time `at`. Returns false if the demo was interrupted.
async fn run_until(demo: &mut impl Scenario, at: Duration) -> bool {
    while demo.run().is_before(at) && !demo.run().interrupted() {
        tick(demo).await;
    }
    !demo.run().interrupted()
}

/// Waits for one tick, and updates the display if that is due.
pub async fn tick(demo: &mut impl Scenario) {
    Timer::after(TICK).await;
    let run = demo.run();
    if run.polled_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL) {
        run.polled_at = Some(Instant::now());
        demo.poll().await;
    }
}

/// Waits after the script until all messages are acknowledged and delivered, or until progress
/// stops.
async fn settle(demo: &mut impl Scenario) {
    let mut progress_at = Instant::now();
    let mut last = (0, u64::MAX);
    while progress_at.elapsed() < STALL_MAX && !demo.run().interrupted() {
        let unacked = demo.run().field.book().unacked();
        let now = (unacked, demo.backlog());
        if now == (0, 0) {
            // Update the display once more, so that it shows the final state.
            return demo.poll().await;
        }
        if now != last {
            (last, progress_at) = (now, Instant::now());
        }
        tick(demo).await;
    }
}
