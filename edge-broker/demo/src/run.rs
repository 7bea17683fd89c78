//! A demo as it runs: its script, devices, screen and time, whichever gateways it has.
//!
//! ```text
//!  devices start ─▶ step, look, look, step, look … ─▶ devices stop ─▶ settle ─▶ finish
//! ```
//! `single` has one gateway and its central cluster, and `pair` has two gateways.

use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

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

/// Unacknowledged messages of one device.
const OUTSTANDING_MAX: usize = 1_000;
const TICK: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After the end: as long as something moves, and this much longer.
const STILL_MAX: Duration = Duration::from_secs(15);
/// 128 + SIGINT, as shells have it.
const INTERRUPTED: u8 = 130;

/// A demo that can be played.
pub trait Scenario {
    /// Something that the scenario does to its gateways.
    type Step: Copy + 'static;

    /// Each step with its second in a run of 30 s.
    const SCRIPT: &[(u64, Self::Step)];

    /// Parts that every demo has.
    fn run(&mut self) -> &mut Run;
    /// The lines above everything.
    fn head(&self) -> String;
    /// Does a step.
    async fn act(&mut self, step: Self::Step) -> io::Result<()>;
    /// Asks everybody, then shows everything.
    async fn look(&mut self);
    /// Messages that are acknowledged and still on their way.
    fn backlog(&self) -> u64;
    /// Compares what is there with what devices know, and says how it is.
    async fn finish(&mut self) -> io::Result<ExitCode>;
    /// Commands to look at what is left.
    fn look_inside(&self) -> String;
    /// The gateways, ready to be started again after [`Scenario::finish`].
    fn reopen(&mut self) -> Vec<GatewaySpec>;
}

/// Parts that every demo has.
pub struct Run {
    /// The devices.
    pub field: Arc<Field>,
    /// Standard output.
    pub screen: Screen,
    /// The options of this run.
    pub head: Head,
    /// The log is damaged before it is read back.
    pub tamper: bool,
    /// The gateways go on after the check, with their dashboard.
    shows_dashboard: bool,
    interrupted: Arc<AtomicBool>,
    started_at: Instant,
    /// How long the script has spent waiting.
    held: Duration,
    looked_at: Option<Instant>,
    /// The second of the last line that was printed.
    said_s: Option<u64>,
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
            interrupted,
            started_at: Instant::now(),
            held: Duration::ZERO,
            looked_at: None,
            said_s: None,
        }
    }

    /// Time since the start.
    pub fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// The script waited for so long: all that follows comes later.
    pub fn hold(&mut self, waited: Duration) {
        self.held += waited;
    }

    /// Whether somebody ended it.
    pub fn interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    fn is_before(&self, at: Duration) -> bool {
        self.elapsed() < at + self.held
    }

    /// Shows an event that happens now.
    pub fn event(&mut self, what: &str, more: &str) {
        self.event_at(self.elapsed(), what, more);
    }

    /// Shows an event with its time since the start.
    pub fn event_at(&mut self, at: Duration, what: &str, more: &str) {
        self.screen
            .say_event(&format!("  {:>4.1} s  {what:<21}{more}", at.as_secs_f64()));
    }

    /// Devices publish nothing new from now on.
    pub fn stop_devices(&mut self) {
        self.field.stop();
        let published = text::count(self.field.book().published);
        self.event("devices stop", &format!("{published} messages published"));
    }

    /// Compares what was found with what devices know, and says how it is.
    pub fn conclude(&mut self, found: &Found, facts: &Facts) -> ExitCode {
        let seed = self.head.seed;
        let findings = check(&self.field.book(), &Payloads { seed }, found);
        let text = report::report(&findings, facts);
        self.screen.say(&format!("\n{text}"));
        self.screen.say_json(&report::json(&findings, facts));
        ExitCode::from(u8::from(!report::pass(&findings, facts)))
    }

    /// Shows a picture on a terminal; elsewhere one line a second.
    pub fn show(&mut self, picture: impl FnOnce(&Head) -> String, line: impl FnOnce() -> String) {
        let second = Some(self.elapsed().as_secs());
        if self.screen.terminal() {
            self.screen.draw(&picture(&self.head));
        } else if self.said_s != second {
            self.said_s = second;
            self.screen.say(&line());
        }
    }
}

/// Set by a signal that ends the demo.
pub fn interruption() -> io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    // A closed terminal must not leave a gateway behind either.
    for signal in signals::STOP.into_iter().chain([SIGHUP]) {
        signal_hook::flag::register(signal, interrupted.clone())?;
    }
    Ok(interrupted)
}

/// Plays a demo to its end. Gateways that still run are killed then, before their folder goes.
pub async fn play(mut demo: impl Scenario, folder: &Folder) -> io::Result<ExitCode> {
    if folder.in_memory() {
        let path = folder.path().display();
        let hint = format!("{path} is in memory: set TMPDIR to a folder on a disk\n");
        demo.run().screen.say(&hint);
    }
    if demo.run().shows_dashboard {
        let hint = "The link to the dashboard follows after the check.\n";
        demo.run().screen.say(hint);
    }
    let mut code = follow_script(&mut demo).await;
    if demo.run().shows_dashboard && code.is_ok() && !demo.run().interrupted() {
        let (gateways, run) = (demo.reopen(), demo.run());
        let shown = dashboard::show(&gateways, &run.head, &mut run.screen, &run.interrupted);
        code = shown.await.and(code);
    }
    if folder.is_kept() {
        let text = demo.look_inside();
        demo.run().screen.say(&text);
    }
    code
}

async fn follow_script<S: Scenario>(demo: &mut S) -> io::Result<ExitCode> {
    let head = demo.head();
    let run = demo.run();
    if !run.screen.terminal() {
        run.screen.say(&head);
    }
    run.started_at = Instant::now();
    let (devices, seconds) = (run.field.start(), run.head.seconds);
    for (at, step) in plan::stretch(S::SCRIPT, seconds) {
        if reaches(demo, at).await {
            demo.act(step).await?;
        }
    }
    if !reaches(demo, Duration::from_secs(seconds)).await {
        demo.run().screen.say("interrupted: nothing was checked\n");
        return Ok(ExitCode::from(INTERRUPTED));
    }
    settle(demo).await;
    drop(devices);
    demo.finish().await
}

/// Shows how the demo goes until that time of the script; whether nobody interrupted it.
async fn reaches(demo: &mut impl Scenario, at: Duration) -> bool {
    while demo.run().is_before(at) && !demo.run().interrupted() {
        tick(demo).await;
    }
    !demo.run().interrupted()
}

/// Shows how the demo goes, if it is time to.
pub async fn tick(demo: &mut impl Scenario) {
    Timer::after(TICK).await;
    let run = demo.run();
    if run.looked_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL) {
        run.looked_at = Some(Instant::now());
        demo.look().await;
    }
}

/// After the script: until everything is acknowledged and where it belongs, or nothing moves any
/// more.
async fn settle(demo: &mut impl Scenario) {
    let mut moved_at = Instant::now();
    let mut last = (0, u64::MAX);
    while moved_at.elapsed() < STILL_MAX && !demo.run().interrupted() {
        let unacked = demo.run().field.book().unacked();
        let now = (unacked, demo.backlog());
        if now == (0, 0) {
            // The last picture shows the end.
            return demo.look().await;
        }
        if now != last {
            (last, moved_at) = (now, Instant::now());
        }
        tick(demo).await;
    }
}
