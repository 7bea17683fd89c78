//! The demo with one gateway, in which the link to central is cut and the gateway is killed twice.

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use admin::api::EarlierPoint;

use super::central::Central;
use super::check::{Destination, Found, Stored};
use super::disk::{self, Folder};
use super::gateway::{ANY_PORT, GatewaySpec, Process};
use super::picture::{self, Head, Locations};
use super::plan::{self, Step};
use super::readback::read_log;
use super::report::Facts;
use super::run::{Run, Scenario};
use super::screen::Screen;
use super::uplink::{State, Uplink};
use super::watch::{Counters, Watch};
use super::{DemoArgs, text};

/// The scenario with one gateway.
pub struct Single {
    run: Run,
    locations: Locations,
    spec: GatewaySpec,
    gateway: Option<Process>,
    central: Central,
    uplink: Uplink,
    /// A restart whose first PUBACK is awaited.
    restart: Option<Restart>,
    watch: Watch,
}

/// The timing of a restart, which is shown once the first PUBACK after it has arrived.
struct Restart {
    at: Duration,
    pid: u32,
    opened_in: Duration,
}

impl Single {
    /// Starts central and the gateway.
    pub async fn build(
        args: &DemoArgs,
        folder: &Folder,
        interrupted: Arc<AtomicBool>,
    ) -> io::Result<Single> {
        let seed = args.seed();
        let uplink = Uplink::default();
        let destination = match args.mqtt_uplink {
            true => Destination::Upstream,
            false => Destination::Central,
        };
        let central = match &args.central {
            Some(bootstrap) => Central::reach(bootstrap, seed, uplink.clone()).await?,
            None => Central::start(folder.path(), destination, uplink.clone()).await?,
        };
        let (spec, gateway) = first_start(folder, &central).await?;
        let screen = Screen::new(args.json);
        Ok(Single {
            run: Run::new(args, seed, vec![spec.mqtt], screen, interrupted),
            locations: Locations {
                mqtt: spec.mqtt,
                central: central.name.clone(),
            },
            spec,
            watch: Watch::of(gateway.pid()),
            gateway: Some(gateway),
            central,
            uplink,
            restart: None,
        })
    }

    async fn kill(&mut self) -> io::Result<()> {
        let pid = self.gateway.as_ref().map_or(0, Process::pid);
        self.gateway = None;
        self.run.field.book().await_first_ack();
        let wait = format!("while {} messages wait", text::count(self.backlog()));
        self.watch.gateway.handle_end();
        self.run.event(&format!("kill -9 pid {pid}"), &wait);
        let at = self.run.elapsed();
        let (gateway, report) = self.spec.start().await?;
        self.restart = Some(Restart {
            at,
            pid: gateway.pid(),
            opened_in: Duration::from_millis(report.log.opened_in_ms),
        });
        self.gateway = Some(gateway);
        Ok(())
    }

    /// Shows the restart event, once the first PUBACK has arrived.
    fn show_restart(&mut self) {
        let Some(first_ack) = self.run.field.book().first_ack_after else {
            return;
        };
        if let Some(restart) = self.restart.take() {
            let (opened, first_ack) = (text::seconds(restart.opened_in), text::seconds(first_ack));
            let started = format!("started pid {}", restart.pid);
            let detail = format!("log open in {opened}, first PUBACK after {first_ack}");
            self.run.event_at(restart.at, &started, &detail);
        }
    }

    /// Reads back the log and central. Also returns which of them could not be read, if any.
    async fn read_back(&mut self) -> io::Result<(Found, Option<(Destination, String)>)> {
        let mut unread = None;
        let mut note =
            |destination, error: io::Error| unread = Some((destination, error.to_string()));
        if let Some(gateway) = self.gateway.take() {
            let stopped = gateway.stop().await;
            stopped.unwrap_or_else(|error| note(Destination::Log, error));
            self.watch.gateway.handle_end();
        }
        // Cut the link, so that the process that reads the log cannot forward any remaining
        // backlog.
        self.uplink.set(State::Refused);
        if self.run.tamper {
            disk::damage(&self.spec.data())?;
        }
        let log = read_log(&self.spec).await.unwrap_or_else(|error| {
            note(Destination::Log, error);
            Vec::new()
        });
        let central = self.central.read_digests().await.unwrap_or_else(|error| {
            note(self.central.destination, error);
            Vec::new()
        });
        let found = Found {
            origin: Stored {
                destination: Destination::Log,
                partitions: log,
            },
            copy: Stored {
                destination: self.central.destination,
                partitions: central,
            },
        };
        Ok((found, unread))
    }
}

impl Scenario for Single {
    type Step = Step;
    const SCRIPT: &[(u64, Step)] = &plan::SCRIPT;

    fn run(&mut self) -> &mut Run {
        &mut self.run
    }

    fn head(&self) -> String {
        picture::lines(&self.run.head, &self.locations, self.watch.gateway.pid)
    }

    async fn act(&mut self, step: Step) -> io::Result<()> {
        match step {
            Step::CutUplink => {
                self.uplink.set(State::BlackHole);
                let (_, per_s) = self.watch.rates.of(|it| it.acked);
                let acks = format!("acks go on at {}/s", text::count(per_s));
                self.run.event("uplink cut", &acks);
            }
            Step::RefuseUplink => self.uplink.set(State::Refused),
            Step::Kill => self.kill().await?,
            Step::RestoreUplink => {
                self.uplink.set(State::Up);
                let count = text::count(self.backlog());
                self.run
                    .event("uplink back", &format!("{count} messages to send"));
            }
            Step::StopDevices => self.run.stop_devices(),
        }
        Ok(())
    }

    async fn poll(&mut self) {
        self.show_restart();
        let acked_before = self.run.field.book().acked;
        // If the gateway does not respond, the previous report stays.
        if let Some(report) = self.spec.answer().await {
            self.watch.handle_report(report, acked_before);
        }
        self.watch.gateway.pid = self.gateway.as_ref().map(Process::pid);
        self.watch.uplink = self.uplink.state();
        // A real cluster provides no count, so derive it from the gateway's backlog.
        let estimate = self.watch.gateway.on_disk().saturating_sub(self.backlog());
        let central = self.central.count().await.unwrap_or(estimate);
        let book = self.run.field.book();
        let counters = Counters {
            published: book.published,
            acked: book.acked,
            central,
        };
        self.watch.ack_us = book.ack_us();
        drop(book);
        self.watch.rates.handle_sample(self.run.elapsed(), counters);
        let (locations, watch) = (&self.locations, &self.watch);
        let picture = |head: &Head| picture::draw(head, locations, watch);
        self.run.show(picture, || picture::line(watch));
    }

    fn backlog(&self) -> u64 {
        self.watch.gateway.backlog()
    }

    async fn finish(&mut self) -> io::Result<ExitCode> {
        let (found, unread) = self.read_back().await?;
        let facts = Facts {
            unread,
            ..Facts::of(&self.run.field, &[&self.watch.gateway], &self.spec.folder).await
        };
        Ok(self.run.conclude(&found, &facts))
    }

    fn reopen(&mut self) -> Vec<(GatewaySpec, Vec<EarlierPoint>)> {
        self.uplink.set(State::Up);
        vec![(
            self.spec.clone(),
            self.watch.gateway.recording.points.clone(),
        )]
    }

    fn inspection_commands(&self) -> String {
        let (folder, data, config) = (&self.spec.folder, self.spec.data(), self.spec.config());
        let [folder, data, config] =
            [folder, &data, &config].map(|it| settings::shell_word(it.display()));
        format!(
            "\nkept {folder}\n  \
             edge-broker serve --data {data} --config {config} --mqtt localhost:0 --admin \"\" \
             --kafka \"\"\n  \
             edge-broker tail mqtt --from-beginning --data {data}\n  \
             edge-broker status --data {data}\n  \
             rm -r {folder}\n"
        )
    }
}

/// Starts the gateway with a configuration of its own.
async fn first_start(folder: &Folder, central: &Central) -> io::Result<(GatewaySpec, Process)> {
    let mut spec = GatewaySpec {
        folder: folder.path().to_owned(),
        central: (central.destination == Destination::Central).then_some(central.address),
        mqtt: ANY_PORT,
        kafka: None,
    };
    std::fs::write(spec.config(), configuration(central))?;
    let gateway = spec.start_first().await?;
    Ok((spec, gateway))
}

/// Settings that differ from the defaults, and why.
fn configuration(central: &Central) -> String {
    let (address, prefix) = (central.address, &central.prefix);
    let uplink = match central.destination {
        Destination::Upstream => format!(
            "[[uplink]]\n\
             name = \"upstream\"\n\
             mqtt = \"mqtt://{address}\"\n\
             in_flight_max = 4000  # the default of 100 carries 660 messages a second this far\n"
        ),
        _ => format!(
            "[central]\n\
             topic = \"{prefix}{{topic}}\"\n\
             drain_jitter_s = 0    # one gateway: nobody else drains at the same moment\n"
        ),
    };
    format!(
        "# The demo's gateway: built-in defaults but for these.\n\
         {uplink}\
         retry_ms_max = 1000   # outages of seconds, not of hours\n"
    )
}
