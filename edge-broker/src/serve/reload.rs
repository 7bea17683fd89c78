//! Reloads the configuration of a running gateway on the `reload` command or SIGHUP, and manages
//! trials. A trial is a reload that is rolled back unless it is confirmed in time.
//!
//! A reload reads and validates the file, and prepares all components through `switch`, before it
//! commits anything. Keys that need a restart keep their running values.

mod notes;
mod status;

use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::Parts;
use admin::api::{KeyChange, LastReload, Outcome, ReloadRequest, Reloaded};
use base::background;
use edge_site::resend::TrialPhase;
use host::failure::{Exit, Failure};
use host::logger;
use smol::Task;

use self::status::State;
pub use self::status::StatusPart;
use super::start::selections;
use super::switch::{Gateway, Prepared};
use super::topic_keys::TopicKeys;
use super::trial::{Trial, Undo, not_kept};
use super::{last_good, topics};
use crate::config::{Config, Refused, Rejection, note_data_dir};

/// How long a configuration must run before it is saved as the last good one.
const GOOD_AFTER: Duration = Duration::from_secs(60);

/// The environment variable with which tests shorten `GOOD_AFTER`, in milliseconds.
const GOOD_AFTER_VARIABLE: &str = "EDGE_BROKER_GOOD_AFTER_MS";

/// Carries out reloads.
pub struct Reloader {
    gateway: Gateway,
    parts: Parts,
    status: Arc<StatusPart>,
    state: State,
    /// When the running configuration becomes the last good one.
    good_at: Option<Instant>,
    /// The task that reverts the last trial's changes to the log.
    undoing: Option<Task<()>>,
}

impl Reloader {
    /// Creates the reloader after start-up, and completes the rollback of any trial that the
    /// previous process left unconfirmed.
    pub fn new(gateway: Gateway, status: Arc<StatusPart>, parts: Parts) -> Reloader {
        let mut reloader = Reloader {
            state: status.state(),
            good_at: Some(good_at()),
            undoing: None,
            gateway,
            parts,
            status,
        };
        let (state, args) = (&reloader.state, &reloader.status.args);
        if args.last_good && args.common.data.is_none() {
            note_data_dir(&state.source, &state.running.storage.dir);
        }
        // No setting is reset, because `last-good.toml` may be older than the last run.
        if let Some(old) = last_good::previous(&state.running, args) {
            let app = &reloader.gateway.app;
            let changes = topics::changes(&app.site, &old, &state.running, false);
            changes.notes.iter().for_each(|note| log::warn!("{note}"));
            background::spawn(topics::keep_local(app.clone(), changes.local)).detach();
        }
        match state.trial {
            Some(_) => reloader.end_trial(),
            None => reloader.forget_trial(),
        }
        reloader
    }

    /// The time at which [`handle_deadline`](Self::handle_deadline) has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        self.state.trial_ends.or(self.good_at)
    }

    /// Rolls back the expired trial if there is one, and otherwise saves the configuration as the
    /// last good one.
    pub async fn handle_deadline(&mut self) {
        if self.state.trial_ends.is_none() {
            self.good_at = None;
            return last_good::save(&self.state.running);
        }
        if let Err(failure) = self.roll_back().await {
            log::error!(
                "the settings from before the trial cannot be restored without a restart: {}",
                failure.message
            );
            self.good_at = None;
        }
        self.end_trial();
        self.state.reject(&not_kept(&self.state.source));
        self.finish(Outcome::Reverted);
    }

    /// Handles a request from the `reload` command or SIGHUP.
    pub async fn handle(&mut self, request: ReloadRequest) -> Reloaded {
        let mut answer = Reloaded::default();
        let result = match request {
            ReloadRequest::Keep => self.keep().await,
            _ => self.reload(request, &mut answer).await,
        };
        if matches!(request, ReloadRequest::Apply | ReloadRequest::Try(_)) {
            // Certificates and password and ACL files are reread even if the configuration is
            // unchanged or rejected.
            self.parts.reload().await;
            match &result {
                Ok(_) => self.state.rejected = None,
                Err(rejection) => self.state.reject(rejection),
            }
        }
        answer.outcome = *result.as_ref().unwrap_or(&Outcome::Refused);
        if request != ReloadRequest::DryRun && (request != ReloadRequest::Keep || result.is_ok()) {
            self.finish(answer.outcome);
        }
        Reloaded {
            source: self.state.source.to_string(),
            trial_left_s: self.state.trial_left_s(),
            refusal: result.err().map(|it| it.failure.into()),
            ..answer
        }
    }

    fn finish(&mut self, outcome: Outcome) {
        let time_ms = base::wall_ms();
        self.state.last = Some(LastReload { time_ms, outcome });
        self.status.set(self.state.clone());
    }

    async fn reload(
        &mut self,
        request: ReloadRequest,
        answer: &mut Reloaded,
    ) -> Result<Outcome, Rejection> {
        let fresh = self.state.read_file(&self.status.args)?;
        let has_failed = |trial: &Trial| trial.is_over && trial.tried == fresh.texts.file;
        if request == ReloadRequest::Apply && self.state.trial.as_ref().is_some_and(has_failed) {
            return Err(not_kept(&self.state.source));
        }
        let bytes_used = self.gateway.app.site.status().await.storage.bytes_used;
        let (new, mut prepared) = self.prepare(&fresh, bytes_used, answer)?;
        let mut outcome = outcome_of(&answer.changes);
        prepared.applies_edits =
            self.state.trial_ends.is_none() && !matches!(request, ReloadRequest::Try(_));
        let site = &self.gateway.app.site;
        if prepared.applies_edits
            && let Some(note) = self.status.edits.reload_note(site, &TopicKeys::of(&new))
        {
            answer.notes.push(note);
            if outcome == Outcome::Unchanged {
                outcome = Outcome::Applied;
            }
        }
        if request == ReloadRequest::DryRun {
            return Ok(outcome);
        }
        let now = Instant::now();
        let trial_ends = match request {
            ReloadRequest::Try(time_ms) => now.checked_add(Duration::from_millis(time_ms)),
            _ => self.state.trial_ends,
        };
        if trial_ends.is_some() {
            self.record_trial(&new, &answer.changes).await?;
            prepared.store.selections = Some(selections(&new, TrialPhase::On));
            outcome = Outcome::OnTrial;
        } else {
            self.forget_trial();
        }
        self.state.source = fresh.source;
        Box::pin(self.switch(prepared, new, &answer.changes)).await;
        // A new trial's timer starts only once its settings are in effect.
        let is_new = trial_ends != self.state.trial_ends;
        self.state.trial_ends = trial_ends.map(|at| if is_new { at + now.elapsed() } else { at });
        Ok(outcome)
    }

    /// Validates a new configuration against the running gateway and prepares the switch. Fills in
    /// the changes and notes of `answer`.
    fn prepare(
        &self,
        fresh: &Config,
        bytes_used: u64,
        answer: &mut Reloaded,
    ) -> Result<(Config, Prepared), Rejection> {
        let running = &*self.state.running;
        answer.changes = fresh.changes_since(running);
        let new = fresh.applied_to(running).map_err(|refused| {
            let fix = "this is so with the values that run of keys that need a restart; restart \
                       the gateway instead";
            let mut rejection = Rejection::from(refused);
            rejection.failure.fixes.push(fix.to_owned());
            rejection
        })?;
        let changed = answer.changes.first().map(|_| &new);
        let problems = changed.map(|new| {
            let expiries = new.missing_expiries(&running.rules);
            [
                new.new_mistakes(running),
                new.new_file_problems(running),
                expiries,
            ]
            .concat()
        });
        if let Some(problems) = problems.filter(|problems| !problems.is_empty()) {
            return Err(Refused { problems }.into());
        }
        let mut prepared = self.gateway.prepare(running, &new)?;
        if let Some(failure) = prepared.failures.drain(..).next() {
            return Err(failure);
        }
        answer.changes.extend(notes::referee_change(&prepared));
        prepared.topics = topics::changes(&self.gateway.app.site, running, &new, true);
        answer.notes = notes::of(&self.gateway, &prepared, running, &new, bytes_used);
        answer.notes.extend_from_slice(&fresh.displaced);
        Ok((new, prepared))
    }

    async fn switch(&mut self, prepared: Prepared, new: Config, changes: &[KeyChange]) {
        let old = self.state.running.clone();
        self.gateway.commit(prepared, &old, &new).await;
        // Log the line once, provided that either the old or the new log level allows it.
        let (line, is_logged) = (
            notes::log_line(&new, changes),
            log::log_enabled!(log::Level::Info),
        );
        log::info!("{line}");
        logger::reload(&new.log);
        if !is_logged {
            log::info!("{line}");
        }
        if old.texts.file != new.texts.file || old.texts.rejected.is_some() {
            self.good_at = Some(good_at());
        }
        self.state.set_running(new, changes);
    }

    /// Durably records what is needed to roll back. A further reload during a trial becomes part of
    /// that trial.
    async fn record_trial(&mut self, new: &Config, changes: &[KeyChange]) -> Result<(), Failure> {
        let state = &self.state;
        let is_new = |it: &&KeyChange| it.needs_restart && !state.pending.contains(&it.key);
        if let Some(change) = changes.iter().find(is_new) {
            let text = format!("{} needs a restart, and a restart ends a trial", change.key);
            let fix = "try the other keys first, and change this one afterwards";
            return Err(Failure::new(Exit::CONFIG, text).fix(fix));
        }
        let running = state.trial.clone().filter(|trial| !trial.is_over);
        let mut trial = running.unwrap_or_else(|| Trial {
            is_over: false,
            tried: String::new(),
            before: state.running.texts.clone(),
            undo: Undo::default(),
        });
        trial.tried.clone_from(&new.texts.file);
        trial.undo.note(new, &self.gateway.app.site).await;
        trial.write(&new.storage.dir)?;
        self.state.trial = Some(trial);
        Ok(())
    }

    async fn keep(&mut self) -> Result<Outcome, Rejection> {
        if self.state.trial_ends.is_none() {
            return Err(match self.state.trial {
                Some(_) => not_kept(&self.state.source),
                None => Failure::new(Exit::CONFIG, "no configuration is on trial")
                    .fix("begin a trial with edge-broker reload --try 5m")
                    .into(),
            });
        }
        Trial::remove(&self.state.running.storage.dir)?;
        (self.state.trial, self.state.trial_ends) = (None, None);
        self.gateway.keep_trial(&self.state.running).await;
        log::info!("the trial is over, and its settings stay");
        Ok(Outcome::Kept)
    }

    /// Switches to the configuration from before the trial, as far as that can be done.
    async fn roll_back(&mut self) -> Result<(), Failure> {
        let (running, source) = (self.state.running.clone(), &self.state.source);
        let texts = self.state.trial.as_ref().map(|trial| trial.before.clone());
        let texts = texts.unwrap_or_else(|| running.texts.clone());
        let source = last_good::source_of(&texts, source, &running.storage.dir);
        let before = Config::from_texts(texts, &source, &self.status.args)?;
        let new = before.applied_to(&running)?;
        let prepared = self.gateway.prepare(&running, &new)?;
        for Rejection { failure, .. } in &prepared.failures {
            log::error!(
                "a listener from before the trial stays closed: {}",
                failure.message
            );
        }
        let mut changes = before.changes_since(&running);
        changes.extend(notes::referee_change(&prepared));
        log::warn!("the trial was not kept, so the gateway goes back to its earlier settings");
        Box::pin(self.switch(prepared, new, &changes)).await;
        Ok(())
    }

    /// Marks the trial as rolled back, and starts reverting its changes to the log.
    fn end_trial(&mut self) {
        self.state.trial_ends = None;
        let Some(trial) = &mut self.state.trial else {
            return;
        };
        let undo = std::mem::take(&mut trial.undo);
        let before = self.state.running.clone();
        let tried = undo.tried(&self.state.source, &self.status.args);
        self.undoing = Some(background::spawn(undo.run(
            self.gateway.app.clone(),
            before,
            tried,
        )));
        trial.is_over = true;
        if let Err(failure) = trial.write(&self.state.running.storage.dir) {
            log::warn!("{}", failure.message);
        }
    }

    /// Deletes the record of a rolled-back trial, which is obsolete once a different file is
    /// running.
    fn forget_trial(&mut self) {
        self.state.trial = None;
        let data = &self.state.running.storage.dir;
        if let Some(Err(failure)) = Trial::read(data).map(|_| Trial::remove(data)) {
            log::warn!("{}", failure.message);
        }
    }
}

fn outcome_of(changes: &[KeyChange]) -> Outcome {
    match changes.iter().map(|change| change.needs_restart).max() {
        None => Outcome::Unchanged,
        Some(false) => Outcome::Applied,
        Some(true) => Outcome::Pending,
    }
}

fn good_at() -> Instant {
    let shortened = std::env::var(GOOD_AFTER_VARIABLE).ok();
    let shortened = shortened.and_then(|ms| ms.parse().ok().map(Duration::from_millis));
    Instant::now() + shortened.unwrap_or(GOOD_AFTER).min(GOOD_AFTER)
}
