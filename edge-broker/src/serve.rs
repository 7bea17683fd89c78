//! The `serve` command: starts the parts, waits for a signal, and stops them in order.

mod agreement;
mod banner;
mod edits;
mod folder;
mod last_good;
pub mod offline;
mod program;
mod progress;
mod reload;
mod restart;
pub mod start;
mod switch;
mod systemd;
mod topic_changes;
mod topic_keys;
mod topics;
mod trial;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::api::{ReloadRequest, Reloaded};
use admin::{App, Parts, Stage};
use host::failure::{Exit, Failure};
use host::signals::{Request, Signals};
use host::units::show_duration;
use host::{logger, machine};
use smol::Timer;
use smol::channel::Sender;
use smol::future::or;

use self::last_good::Choice;
use self::reload::{Reloader, StatusPart};
use self::restart::restart;
use crate::cli::ServeArgs;

/// The time limit for a shutdown. The process then exits regardless, which is as safe as a power
/// cut.
const STOP_MAX: Duration = Duration::from_secs(5);
/// How long start-up waits for the first disk write before it reports "ready". The limit ensures
/// that signals and reloads are handled even if the disk hangs.
const FIRST_WRITE_MAX: Duration = Duration::from_secs(5);

/// The most memory in spare buffers. They also take at most a 16th of the budget.
const SPARE_BYTES_MAX: usize = 32 << 20;

/// How the gateway ends if no error has occurred.
enum End {
    Stop,
    /// The gateway has joined a site, and restarts with the site's log.
    Restart,
}

/// Runs the gateway until it is told to stop.
pub fn run(args: &ServeArgs) -> Result<ExitCode, Failure> {
    let begun = Instant::now();
    let signals = Signals::catch()
        .map_err(|error| Failure::new(Exit::SOFTWARE, format!("signals: {error}")))?;
    let mut choice = last_good::choose(args)?;
    let config = &mut choice.config;
    logger::start(&config.log);
    logger::log_panics();
    let dates = edge_site::DateSource {
        correct: base::date::correct,
        is_confirmed: machine::clock_confirmed,
    };
    dates.install();
    config.storage.dir = folder::create(&config.storage.dir)?;
    folder::finish_restore(&config.storage.dir)?;
    folder::finish_joining(&config.storage.dir)?;
    match smol::block_on(serve(args, choice, signals, begun))? {
        End::Restart => Err(restart()),
        End::Stop => Ok(ExitCode::SUCCESS),
    }
}

async fn serve(
    args: &ServeArgs,
    choice: Choice,
    signals: Signals,
    begun: Instant,
) -> Result<End, Failure> {
    let file_limit = machine::raise_file_limit();
    let mut parts = Parts::default();
    let status = parts.add(Stage::Admin, Arc::new(StatusPart::new(args, choice)));
    let config = &*status.running();
    let gateway = match start::start(&status, &signals, &mut parts).await {
        Ok(started) => started,
        Err(failure) => {
            parts.stop().await;
            return Err(failure);
        }
    };
    let (app, doors) = (gateway.app.clone(), gateway.app.current().doors.clone());
    let reloader = Reloader::new(gateway, status, parts.clone());
    banner::print_doors(config, &app, &doors, args.verbose);
    banner::print_uplinks(config, &app).await;
    banner::print_files(config, &doors, args.verbose);
    banner::print_next_step(config, &app);
    if args.common.json {
        banner::print_json(&doors);
    }
    banner::warn_about_file_limit(file_limit, config.mqtt.connections_max as u64);
    base::within(FIRST_WRITE_MAX, app.first_write()).await;
    banner::print(&format!("ready in {}", show_duration(begun.elapsed())));
    systemd::notify("READY=1");
    let watchdog = app
        .site
        .spawn("watchdog", systemd::feed_watchdog(app.site.clone()));
    let _spares = base::spawn(keep_spare_blocks(app.site.memory().bytes_max()));
    let events = handle_events(signals, reloader, &app);
    let end = Box::pin(or(events, or(joined(&app), failed(&app)))).await;
    let restarts = matches!(end, Ok(End::Restart));
    systemd::notify(if restarts {
        "RELOADING=1"
    } else {
        "STOPPING=1"
    });
    watchdog.cancel().await;
    stop(&app, parts, restarts).await;
    end
}

/// Something that the gateway has to act on.
enum Event {
    Signal(Request),
    /// A reload request with its reply channel, or `None` if the request channel has closed.
    Command(Option<(ReloadRequest, Sender<Reloaded>)>),
    /// A trial (an unconfirmed `reload --try`) has expired, or the configuration has run for a
    /// minute and can be saved as the last good one.
    Deadline,
}

/// Handles reloads one at a time, until a stop signal arrives.
async fn handle_events(
    mut signals: Signals,
    mut reloader: Reloader,
    app: &App,
) -> Result<End, Failure> {
    loop {
        let time = async {
            reloader
                .deadline()
                .map_or_else(Timer::never, Timer::at)
                .await;
            Event::Deadline
        };
        let signal = async { Event::Signal(signals.next().await) };
        let command = async { Event::Command(app.next_reload().await) };
        match or(time, or(signal, command)).await {
            Event::Signal(Request::Stop) | Event::Command(None) => break,
            Event::Signal(Request::Reload) => drop(reloader.handle(ReloadRequest::Apply).await),
            Event::Signal(Request::Nothing(name)) => {
                log::warn!("the signal {name} has no meaning for the gateway, and is ignored");
            }
            Event::Command(Some((request, reply))) => {
                drop(reply.try_send(reloader.handle(request).await))
            }
            Event::Deadline => reloader.handle_deadline().await,
        }
    }
    log::info!("stopping");
    Ok(End::Stop)
}

/// Keeps freed buffers for the next large messages, but for no longer than a second.
async fn keep_spare_blocks(budget_bytes: usize) {
    heap::keep_spare_blocks(SPARE_BYTES_MAX.min(budget_bytes / 16));
    loop {
        base::tick::next().await;
        heap::release_spare_blocks();
    }
}

async fn joined(app: &App) -> Result<End, Failure> {
    app.membership.wants_restart().await;
    log::info!("starting again as a member of a site");
    Ok(End::Restart)
}

/// Waits for an error that only a restart cures.
async fn failed(app: &App) -> Result<End, Failure> {
    let text = format!("the gateway stopped storing: {}", app.site.failed().await);
    let fix = "no acknowledged message is lost; start the gateway again";
    Err(Failure::new(Exit::SOFTWARE, text).fix(fix))
}

async fn stop(app: &App, parts: Parts, restarts: bool) {
    std::thread::spawn(move || {
        std::thread::sleep(STOP_MAX);
        log::error!(
            "stopping took over {} s, so the gateway exits at once; no acknowledged message is \
             lost",
            STOP_MAX.as_secs()
        );
        if restarts {
            let _ = restart().report();
        }
        std::process::exit(0);
    });
    app.site.announce_stop();
    parts.stop().await;
    log::info!("stopped");
}
