//! Resends records that an uplink's cursor has passed, and reports records that a configuration
//! change has left unsent (*abandoned*).
//!
//! ```text
//! command, at any gateway ─▶ plan ─▶ job in the log ◀─▶ runner, at the leader ─▶ Resender
//! ```
//! An uplink has one job at a time. The job is replicated state, so it outlives the command, the
//! process and the leader. Whenever a status report is built, the leader starts the tasks that this
//! state requires.
//!
//! Known limitations:
//!
//! - In a compacted topic, a job skips a record if the server has a newer value for its key, judged
//!   by timestamps. With `LogAppendTime`, or with timestamps that go backwards, an older value from
//!   this site can look newer, and so stays at the server. `central.source_headers` prevents that.
//! - The gateway resets the connection of an unanswered request, even if the process is killed. But
//!   a proxy or broker that already has the whole request can still store it after a newer value.
//!   That takes a delay of more than 15 s, or a restart, a takeover, a reload of the uplink or
//!   `--cancel`.
//! - A job that has resent a whole topic clears the alarm about records that the server has lost,
//!   even if the server lost more of them while the job ran. `verify` finds such a loss.
//! - A dead letter whose original has left the log is sent from its copy, unless the copy has no
//!   value or its topic is compacted.
//!
//! Live forwarding of a compacted partition pauses while one of the job's requests is in flight,
//! and for 15 s after a request to Kafka goes unanswered. On an MQTT uplink, a retained message
//! from before a restore or a repair of the log is counted as `unchecked`.

mod abandoned;
mod job;
mod letters;
mod newest;
pub mod plan;
mod read;
mod runner;
mod source;
pub mod store;

use std::sync::{Arc, Mutex};

use base::{Live, background, lock};
use edge_site::resend::ResendState;
use host::units::show_count;
use mqtt_door::Broker;
use smol::Task;

pub use self::job::Job;
pub use self::runner::Runner;
use crate::report::Report;
use crate::uplinks::{Uplink, Uplinks};

/// The jobs of all uplinks.
pub(crate) struct Resends {
    uplinks: Arc<Uplinks>,
    /// The replicated state as of the last refresh.
    state: Live<ResendState>,
    running: Mutex<Vec<Running>>,
    /// The task that counts abandoned records. After a configuration trial, it also starts the jobs
    /// that send the records skipped during the trial.
    upkeep: Mutex<Option<Task<()>>>,
}

/// The task of a job. Dropping it stops the job at the progress that the log has recorded.
struct Running {
    uplink: Arc<Uplink>,
    job: u64,
    task: Task<()>,
}

impl Resends {
    pub fn new(uplinks: Arc<Uplinks>) -> Resends {
        Resends {
            uplinks,
            state: Live::default(),
            running: Mutex::default(),
            upkeep: Mutex::default(),
        }
    }

    /// Reads the replicated state, and starts and stops tasks to match it.
    pub async fn refresh(&self) -> Arc<ResendState> {
        let changed = self.uplinks.site.ask(self.query()).await;
        self.handle_answer(changed.ok().flatten())
    }

    /// Builds a query for the site that returns the resend state only if it has changed.
    pub(crate) fn query(
        &self,
    ) -> impl FnOnce(&edge_site::state::State) -> Option<ResendState> + use<> {
        let cached = self.state.get();
        move |it| (*it.resend() != *cached).then(|| it.resend().clone())
    }

    /// The second half of [`Self::refresh`], for a caller that has run `query` itself.
    pub(crate) fn handle_answer(&self, changed: Option<ResendState>) -> Arc<ResendState> {
        let site = &self.uplinks.site;
        if let Some(state) = changed {
            self.state.set(state);
        }
        let state = self.state.get();
        let mut upkeep = lock(&self.upkeep);
        if site.lead().is_here {
            self.run_jobs(&state);
            if !state.abandoned.is_empty() && upkeep.as_ref().is_none_or(Task::is_finished) {
                let work = abandoned::upkeep(self.uplinks.clone(), state.clone());
                *upkeep = Some(background::spawn(work));
            }
        } else {
            lock(&self.running).clear();
            *upkeep = None;
        }
        state
    }

    fn run_jobs(&self, state: &ResendState) {
        let mut running = lock(&self.running);
        let mut before = std::mem::take(&mut *running);
        for uplink in self.uplinks.all() {
            let job = Job::of(state, uplink.config.name());
            if !job.is_running() || job.is_paused(state) {
                continue;
            }
            let number = job.report.job;
            let is_same_job = |it: &Running| {
                Arc::ptr_eq(&it.uplink, &uplink) && it.job == number && !it.task.is_finished()
            };
            running.push(match before.iter().position(is_same_job) {
                Some(at) => before.swap_remove(at),
                None => Running {
                    task: background::spawn(Runner::new(&self.uplinks, &uplink, job).run()),
                    job: number,
                    uplink,
                },
            });
        }
    }

    /// Adds the alarms about abandoned records, and a note for each job that runs.
    pub fn status(&self, broker: &Broker, report: &mut Report) {
        let state = self.state.get();
        let alarms = abandoned::alarms(&self.uplinks.site, broker, &state, report.time_ms);
        report.alarms.extend(alarms);
        for uplink in &mut report.uplinks {
            let job = Job::of(&state, &uplink.name);
            if job.is_running() {
                let progress = job.progress(&state);
                let waits = progress.problem.map(|it| format!("; it waits: {it}"));
                uplink.notes.push(format!(
                    "sending again: {} %, {} sent{}",
                    progress.percent,
                    show_count(progress.sent),
                    waits.unwrap_or_default()
                ));
            }
        }
    }
}
