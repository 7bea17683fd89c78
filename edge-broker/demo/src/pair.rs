//! The demo of a site with two gateways and a referee, in which each gateway is killed once.
//!
//! ```text
//!  devices ──MQTT──▶ gw1 ═══ one log ═══ gw2 ◀──MQTT── devices
//!     │               ▲ SIGKILL, 5 s off  ▲                │      a device whose gateway is gone
//!     └── ids ──▶ check ◀── both logs, read by fresh processes    goes to the other one
//! ```
//! The site is set up with the same commands that an operator would use. `gateways` manages the
//! processes, and `picture` renders the display.

mod gateways;
mod picture;

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use admin::api::EarlierPoint;
use smol::Timer;
use smol::future::zip;

use self::gateways::Gateway;
use self::picture::{Counters, Watch};
use super::check::{Destination, Found, Stored};
use super::disk::{self, Folder};
use super::gateway::{ANY_PORT, GatewaySpec, Process};
use super::metrics::Metrics;
use super::picture::Head;
use super::readback::stream;
use super::report::Facts;
use super::run::{self, Run, Scenario};
use super::screen::Screen;
use super::{DemoArgs, text};

/// The time limit for a restarted gateway to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Something that happens to the gateways.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Kills the gateway with this index, using SIGKILL.
    Kill(usize),
    /// The gateway starts again, on the same data.
    Restart(usize),
    /// Devices stop publishing new messages, but still repeat unacknowledged ones.
    StopDevices,
}

/// The scenario with two gateways.
pub struct Pair {
    run: Run,
    gateways: [Gateway; 2],
    _referee: Process,
    watch: Watch,
    /// The index of the surviving gateway and the time of the kill, until the first PUBACK after it
    /// arrives.
    survivor: Option<(usize, Duration)>,
    /// For each killed gateway, the longest time that a device then waited for a PUBACK.
    pauses: Vec<(&'static str, Duration)>,
}

impl Pair {
    /// Starts the gateways, and makes them a site.
    pub async fn build(
        args: &DemoArgs,
        folder: &Folder,
        interrupted: Arc<AtomicBool>,
    ) -> io::Result<Pair> {
        let mut screen = Screen::new(args.json);
        let (gateways, referee) = gateways::start(folder.path()).await?;
        gateways::form_site(&gateways, &mut screen).await?;
        let doors = gateways.iter().map(|gateway| gateway.spec.mqtt).collect();
        Ok(Pair {
            run: Run::new(args, args.seed(), doors, screen, interrupted),
            gateways,
            _referee: referee,
            watch: Watch::default(),
            survivor: None,
            pauses: Vec::new(),
        })
    }

    async fn kill(&mut self, index: usize) -> io::Result<()> {
        self.wait_for_both().await?;
        self.note_pause();
        let gateway = &mut self.gateways[index];
        let (name, pid) = (gateway.name, gateway.metrics.pid.unwrap_or_default());
        let role = match picture::state(gateway) {
            "leads" => "which leads the site",
            _ => "which follows",
        };
        gateway.kill();
        self.run.field.book().await_first_ack();
        self.run
            .event(&format!("kill -9 {name}"), &format!("pid {pid}, {role}"));
        self.pauses.push((name, Duration::ZERO));
        self.survivor = Some((1 - index, self.run.elapsed()));
        Ok(())
    }

    /// Pauses the script until either gateway could continue alone. A restarted gateway must catch
    /// up before the other one may be killed.
    async fn wait_for_both(&mut self) -> io::Result<()> {
        let begun = Instant::now();
        let may_fail = |gateway: &Gateway| {
            let members = &gateway.metrics.report.members;
            members.len() == 2 && members.iter().all(|one| one.may_fail)
        };
        while !self.gateways.iter().all(may_fail) && !self.run.interrupted() {
            if begun.elapsed() > CATCH_UP_TIMEOUT {
                let seconds = CATCH_UP_TIMEOUT.as_secs();
                let text = format!("after {seconds} s one gateway could not go on alone yet");
                return Err(io::Error::other(text));
            }
            run::tick(self).await;
        }
        self.run.delay_script(begun.elapsed());
        Ok(())
    }

    /// Records the longest wait since the last kill.
    fn note_pause(&mut self) {
        if let Some((_, waited)) = self.pauses.last_mut() {
            *waited = self.run.field.book().waited_max;
        }
    }

    async fn restart(&mut self, index: usize) -> io::Result<()> {
        let gateway = &mut self.gateways[index];
        gateway.restart().await?;
        let book = self.run.field.book();
        let detail = match book.first_ack_after {
            Some(_) => format!("devices waited {} at most", text::seconds(book.waited_max)),
            None => "devices still wait".to_owned(),
        };
        drop(book);
        self.run
            .event(&format!("{} is back", gateway.name), &detail);
        Ok(())
    }

    fn show_failover(&mut self) {
        let first_ack = self.run.field.book().first_ack_after;
        if let Some((first_ack, (other, at))) = first_ack.zip(self.survivor) {
            self.survivor = None;
            let what = format!("{} goes on", self.gateways[other].name);
            let detail = format!("first PUBACK after {}", text::seconds(first_ack));
            self.run.event_at(at, &what, &detail);
        }
    }

    /// Reads both logs back through newly started processes. Also returns which log could not be
    /// read, if any.
    async fn read_back(&mut self) -> io::Result<(Found, Option<(Destination, String)>)> {
        let records = self.gateways.each_ref().map(|one| one.metrics.on_disk());
        let records = records.into_iter().max().unwrap_or(0);
        let [first, second] = &mut self.gateways;
        let stopped = zip(first.stop(), second.stop()).await;
        stopped.0.and(stopped.1)?;
        if self.run.tamper {
            for gateway in &self.gateways {
                disk::damage(&gateway.spec.data())?;
            }
        }
        let specs = self.gateways.each_ref().map(|gateway| GatewaySpec {
            mqtt: ANY_PORT,
            ..gateway.spec.clone()
        });
        let (first, second) = zip(specs[0].start(), specs[1].start()).await;
        let _running = (first?, second?);
        wait_for_records(&specs, records).await;
        let mut unread = None;
        let mut logs: Vec<Stored> = Vec::new();
        for (name, spec) in gateways::NAMES.into_iter().zip(&specs) {
            let destination = Destination::LogOf(name);
            let partitions = stream(spec).await.unwrap_or_else(|failure| {
                unread = Some((destination, failure.to_string()));
                Vec::new()
            });
            logs.push(Stored {
                destination,
                partitions,
            });
        }
        let [origin, copy] = logs.try_into().unwrap_or_default();
        Ok((Found { origin, copy }, unread))
    }
}

/// Waits until both gateways report `records` committed records. After a start, they know what is
/// committed only once a leader has been elected.
async fn wait_for_records(specs: &[GatewaySpec; 2], records: u64) {
    let begun = Instant::now();
    for spec in specs {
        let mut metrics = Metrics::default();
        while metrics.on_disk() < records && begun.elapsed() < CATCH_UP_TIMEOUT {
            Timer::after(POLL_INTERVAL).await;
            if let Some(report) = spec.answer().await {
                metrics.handle_report(report);
            }
        }
    }
}

impl Scenario for Pair {
    type Step = Step;
    const SCRIPT: &[(u64, Step)] = &[
        (6, Step::Kill(0)),
        (11, Step::Restart(0)),
        (17, Step::Kill(1)),
        (22, Step::Restart(1)),
        (26, Step::StopDevices),
    ];

    fn run(&mut self) -> &mut Run {
        &mut self.run
    }

    fn head(&self) -> String {
        picture::lines(&self.run.head, &self.gateways)
    }

    async fn act(&mut self, step: Step) -> io::Result<()> {
        match step {
            Step::Kill(at) => self.kill(at).await?,
            Step::Restart(at) => self.restart(at).await?,
            Step::StopDevices => self.run.stop_devices(),
        }
        Ok(())
    }

    async fn poll(&mut self) {
        self.show_failover();
        let [first, second] = &mut self.gateways;
        zip(first.poll(), second.poll()).await;
        let book = self.run.field.book();
        let counters = Counters {
            published: book.published,
            acked: book.acked,
            in_logs: self.gateways.each_ref().map(|one| one.metrics.on_disk()),
        };
        self.watch.ack_us = book.ack_us();
        drop(book);
        self.watch.rates.handle_sample(self.run.elapsed(), counters);
        let (gateways, watch) = (&self.gateways, &self.watch);
        let picture = |head: &Head| picture::draw(head, gateways, watch);
        self.run.show(picture, || picture::line(gateways, watch));
    }

    /// Messages that one of the gateways lacks.
    fn backlog(&self) -> u64 {
        let in_logs = self.gateways.each_ref().map(|one| one.metrics.on_disk());
        let acked = self.watch.rates.of(|it| it.acked).0;
        let all = in_logs.into_iter().fold(acked, u64::max);
        in_logs.into_iter().map(|count| all - count).sum()
    }

    async fn finish(&mut self) -> io::Result<ExitCode> {
        self.note_pause();
        let (found, unread) = self.read_back().await?;
        let metrics = self.gateways.each_ref().map(|one| &one.metrics);
        let folder = &self.gateways[0].spec.folder;
        let facts = Facts {
            unread,
            pauses: std::mem::take(&mut self.pauses),
            ..Facts::of(&self.run.field, &metrics, folder).await
        };
        Ok(self.run.conclude(&found, &facts))
    }

    fn reopen(&mut self) -> Vec<(GatewaySpec, Vec<EarlierPoint>)> {
        let with_points = |one: &Gateway| (one.spec.clone(), one.metrics.recording.points.clone());
        self.gateways.iter().map(with_points).collect()
    }

    fn inspection_commands(&self) -> String {
        let folder = &self.gateways[0].spec.folder;
        let folder = settings::shell_word(folder.parent().unwrap_or(folder).display());
        let [first, second] = gateways::NAMES;
        format!(
            "\nkept {folder}\n  \
             for gw in {first} {second}; do edge-broker serve --data {folder}/$gw/data --config \
             {folder}/$gw/edge-broker.toml --mqtt localhost:0 --admin \"\" --kafka \"\" & done\n  \
             edge-broker site status --data {folder}/{first}/data\n  \
             edge-broker tail mqtt --from-beginning --data {folder}/{second}/data\n  \
             rm -r {folder}\n"
        )
    }
}
