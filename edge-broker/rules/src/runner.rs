//! Manages one task per rule. The task runs its rule while this gateway is the leader.
//!
//! A task may be dropped at any moment. The leader accepts a step (a batch of output with its
//! cursor move) only if it starts at the cursor's current position. So a step still in flight and
//! the same step from the next task cannot both be stored.

mod age;
mod dates;
mod keeper;
mod old_alarms;
mod retained;
mod run;
mod stored;
mod triggers;
mod writer;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::{background, lock, wall_ms};
use edge_site::Awaiting;
use edge_site::{ReadError, Site, TopicError};
use history::History;
use routes::{Publisher, RoutesNow};
use smol::Task;
use smol::future::FutureExt;
use uplink::{Guard, Label, leadership};

use self::age::Start;
use self::retained::Copies;
use self::run::Run;
use crate::expr::Affixes;
use crate::input::Pieces;
use crate::trial::Context;
use crate::{Counts, Problem, RuleConfig, Trial, TrialScope, Zone, with_inherited_times};

/// The delay before a rule is retried after a failure.
const RETRY: Duration = Duration::from_secs(2);
/// The delay before a rule restarts after its cursor or a topic has changed.
const RESTART: Duration = Duration::from_millis(100);
/// A rule that publishes reads at most this often, and a millisecond less often for each rule of
/// the gateway. Otherwise 64 rules would wake up for every commit of a busy topic.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The rules of a gateway.
pub struct Rules {
    history: History,
    /// The value of `site.time_zone`.
    time_zone: Mutex<String>,
    pieces: Arc<Pieces>,
    routes: RoutesNow,
    copies: Arc<Copies>,
    publisher: Arc<dyn Publisher>,
    start: Arc<Start>,
    awaiting: Mutex<Option<Awaiting>>,
    /// The task that keeps the values of `latest`, with the topics that it was given.
    keeper: Mutex<Option<(Vec<Affixes>, Task<()>)>>,
    all: Mutex<Vec<(Arc<Shared>, Task<()>)>>,
}

/// A snapshot of a rule's status.
#[derive(Debug, Clone)]
pub struct RuleState {
    /// The rule's configuration.
    pub config: RuleConfig,
    /// The rule's counters on this gateway, since start-up or the last change to its configuration.
    pub counts: Counts,
    /// If the rule is stalled, the wall-clock time in milliseconds when that began, and the reason.
    pub failure: Option<(i64, String)>,
    /// The likely mistakes in the configuration.
    pub warnings: Vec<Problem>,
    /// The time zone in which the rule runs. It is UTC for a rule that needs none.
    pub zone: Zone,
}

/// The state that a rule's task shares with `Rules` and with the rules that read its output.
struct Shared {
    config: RuleConfig,
    zone: Zone,
    history: History,
    pieces: Arc<Pieces>,
    counts: Mutex<Counts>,
    failure: Mutex<Option<(i64, String)>>,
    /// The result of [`RuleConfig::warnings`], which changes with the routes.
    warnings: Mutex<Vec<Problem>>,
    /// The least time between two reads of a rule that publishes.
    read_interval: Mutex<Duration>,
    guard: Guard,
    routes: RoutesNow,
    copies: Arc<Copies>,
    publisher: Arc<dyn Publisher>,
    gateway_start: Arc<Start>,
    started: Instant,
    /// The rules that write to this rule's input topic.
    feeders: Mutex<Vec<Arc<Shared>>>,
    /// The rule's watermark: as far as it can know, it has written all output with earlier
    /// timestamps.
    watermark_ms: Mutex<i64>,
}

/// The reason why a run ends.
enum Interruption {
    /// The cursor or a topic has changed since the run read it.
    Outdated,
    Failed(String),
}

impl Rules {
    /// Starts the rules. Their cursors must be in the site's configuration.
    pub fn start(
        (configs, time_zone): (&[RuleConfig], &str),
        history: &History,
        routes: RoutesNow,
        publisher: Arc<dyn Publisher>,
    ) -> Rules {
        let rules = Rules {
            awaiting: Mutex::default(),
            keeper: Mutex::default(),
            history: history.clone(),
            time_zone: Mutex::default(),
            pieces: Arc::default(),
            routes,
            copies: Arc::default(),
            publisher,
            start: Arc::new(Start::now(history.site(), configs)),
            all: Mutex::default(),
        };
        rules.set(configs, time_zone);
        rules
    }

    /// Replaces the set of running rules. Rules whose configuration is unchanged keep running.
    pub fn set(&self, configs: &[RuleConfig], time_zone: &str) {
        let configs = with_inherited_times(configs).into_iter();
        let configs = &Vec::from_iter(configs.map(RuleConfig::with_default_key));
        let zone = Zone::in_force(time_zone, configs).unwrap_or_default();
        time_zone.clone_into(&mut lock(&self.time_zone));
        (self.pieces.is_shared).store(configs.len() > 1, Ordering::Relaxed);
        let mut all = lock(&self.all);
        let mut previous = std::mem::take(&mut *all);
        for config in configs {
            let zone = if config.needs_time_zone() {
                zone.clone()
            } else {
                Zone::default()
            };
            let is_same = |(it, _): &(Arc<Shared>, _)| it.config == *config && it.zone == zone;
            all.push(match previous.iter().position(is_same) {
                Some(at) => previous.swap_remove(at),
                None => spawn(config.clone(), zone, self),
            });
        }
        let routes = (self.routes)();
        let place = (routes.site_name(), &zone);
        *lock(&self.awaiting) = triggers::await_input(self.history.site(), configs, place);
        self.keep_values_of(keeper::topics_of(configs, place));
        let read_interval = READ_INTERVAL_MIN + Duration::from_millis(configs.len() as u64);
        for (shared, _) in all.iter() {
            *lock(&shared.warnings) = shared.config.warnings(&routes);
            *lock(&shared.read_interval) = read_interval;
            let feeders = all
                .iter()
                .filter(|(it, _)| it.config.to == shared.config.from);
            *lock(&shared.feeders) = feeders.map(|(it, _)| it.clone()).collect();
        }
    }

    fn keep_values_of(&self, topics: Vec<Affixes>) {
        let mut keeper = lock(&self.keeper);
        if keeper.as_ref().is_none_or(|(known, _)| *known != topics) {
            let task = background::spawn(keeper::keep(self.history.clone(), topics.clone()));
            *keeper = Some((topics, task));
        }
    }

    /// Dry-runs a rule on stored messages. `progress` is called with the percentage done.
    pub async fn try_on_log(
        &self,
        config: &RuleConfig,
        scope: &TrialScope,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<Trial, String> {
        let time_zone = scope.time_zone.clone();
        let time_zone = time_zone.unwrap_or_else(|| lock(&self.time_zone).clone());
        let config = &config.clone().with_default_key();
        let zone = config
            .needs_time_zone()
            .then(|| Zone::of_setting(&time_zone));
        let zone = zone
            .transpose()
            .map_err(|why| format!("site.time_zone {why}"))?;
        let context = Context {
            history: &self.history,
            routes: (self.routes)(),
            publisher: &self.publisher,
            zone: zone.unwrap_or_default(),
        };
        context.try_rule(config, scope, progress).await
    }

    /// Returns the configuration of each rule.
    pub fn configs(&self) -> Vec<RuleConfig> {
        let all = lock(&self.all);
        all.iter().map(|(it, _)| it.config.clone()).collect()
    }

    /// Returns the current status of each rule.
    pub fn states(&self) -> Vec<RuleState> {
        let state = |(shared, _): &(Arc<Shared>, _)| {
            let crash = shared.guard.failure(&Label::central());
            let crash = crash.map(|_| (wall_ms(), "it ended by an error of its own".to_owned()));
            RuleState {
                config: shared.config.clone(),
                counts: *lock(&shared.counts),
                failure: crash.or_else(|| lock(&shared.failure).clone()),
                warnings: lock(&shared.warnings).clone(),
                zone: shared.zone.clone(),
            }
        };
        lock(&self.all).iter().map(state).collect()
    }
}

fn spawn(config: RuleConfig, zone: Zone, rules: &Rules) -> (Arc<Shared>, Task<()>) {
    let site = rules.history.site().clone();
    let shared = Arc::new(Shared {
        config,
        zone,
        history: rules.history.clone(),
        pieces: rules.pieces.clone(),
        counts: Mutex::default(),
        failure: Mutex::default(),
        warnings: Mutex::default(),
        read_interval: Mutex::new(READ_INTERVAL_MIN),
        guard: Guard::default(),
        routes: rules.routes.clone(),
        copies: rules.copies.clone(),
        publisher: rules.publisher.clone(),
        gateway_start: rules.start.clone(),
        started: Instant::now(),
        feeders: Mutex::default(),
        watermark_ms: Mutex::new(i64::MIN),
    });
    let task_shared = shared.clone();
    let task = background::spawn(async move {
        task_shared
            .guard
            .run("rule", keep_running(&task_shared, &site))
            .await
    });
    (shared, task)
}

async fn keep_running(shared: &Shared, site: &Site) {
    loop {
        leadership::gained(site).await;
        let lost = async {
            leadership::lost(site).await;
            *lock(&shared.failure) = None;
            Err(Interruption::Outdated)
        };
        let Err(interruption) = Box::pin(Run::run(shared, site)).or(lost).await;
        *lock(&shared.watermark_ms) = i64::MIN;
        let pause = match interruption {
            Interruption::Outdated => RESTART,
            Interruption::Failed(why) => {
                shared.fail(why);
                RETRY
            }
        };
        smol::Timer::after(pause).await;
    }
}

impl Shared {
    /// The earliest timestamp that other rules may still write to this rule's input topic.
    fn awaited_ms(&self) -> i64 {
        let feeders = lock(&self.feeders);
        let written = feeders.iter().map(|it| *lock(&it.watermark_ms));
        written.min().unwrap_or(i64::MAX)
    }

    fn fail(&self, why: String) {
        let mut failure = lock(&self.failure);
        let since_ms = failure
            .as_ref()
            .map_or_else(wall_ms, |(since_ms, _)| *since_ms);
        *failure = Some((since_ms, why));
    }
}

impl From<Problem> for Interruption {
    fn from(Problem { key, reason }: Problem) -> Self {
        Interruption::Failed(format!("its key {key} {reason}"))
    }
}

impl From<ReadError> for Interruption {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Storage(why) => {
                Interruption::Failed(format!("the log cannot be read: {why}"))
            }
            // Retention has deleted records that the cursor had not reached, and has counted the
            // loss.
            _ => Interruption::Outdated,
        }
    }
}

impl From<TopicError> for Interruption {
    fn from(error: TopicError) -> Self {
        match error {
            TopicError::Exists(_) => Interruption::Outdated,
            error => Interruption::Failed(format!("a topic cannot be created: {error}")),
        }
    }
}
