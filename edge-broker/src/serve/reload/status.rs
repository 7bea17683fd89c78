//! Reports the state of the configuration: whether the file matches the running settings, and the
//! alarms `config.rejected`, `config.pending` and `config.unapplied`.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use admin::api::{ConfigState, KeyChange, LastReload};
use admin::report::{Alarm, Report};
use admin::{Part, Snapshot};
use alarm_codes::AlarmCode;
use base::{Live, Stamp, lock, wall_ms};
use smol::future::Boxed;

use crate::cli::ServeArgs;
use crate::config::{Cause, Config, Rejection, Source};
use crate::serve::edits::Edits;
use crate::serve::last_good::{Choice, check_present};
use crate::serve::trial::Trial;

/// The state of the configuration after the start or a reload.
#[derive(Clone)]
pub(super) struct State {
    /// The file that a reload reads.
    pub source: Source,
    pub running: Arc<Config>,
    /// The keys that wait for a restart.
    pub pending: Vec<String>,
    /// Set when the file is rejected, and cleared by the next successful reload.
    pub rejected: Option<Rejected>,
    /// The active trial, or a rolled-back one whose file has not been replaced yet.
    pub trial: Option<Trial>,
    pub trial_ends: Option<Instant>,
    pub last: Option<LastReload>,
}

/// The alarm `config.rejected`.
#[derive(Clone)]
pub(super) struct Rejected {
    /// The alarm. It quotes no values, because reports are available without a login.
    alarm: Alarm,
    /// The detailed message, which commands show instead of the alarm's.
    explained: String,
}

/// Holds the configuration's `State`, and adds it to each status report.
pub struct StatusPart {
    pub args: ServeArgs,
    pub edits: Arc<Edits>,
    state: Live<State>,
    /// The cached result of `is_current`, with the versions that it was computed for.
    compared: Mutex<Option<(CacheKey, bool)>>,
}

/// The version of the state and the modification stamp of the file.
type CacheKey = (u64, Option<Stamp>);

impl State {
    /// Reads the file again. A file that has been deleted or emptied is an error, rather than a
    /// reset to the defaults.
    pub fn read_file(&self, args: &ServeArgs) -> Result<Config, Rejection> {
        let source = self.source_now();
        // A pipe can be read only once.
        let is_pipe = |path: &Path| path.exists() && !path.is_file() && !path.is_dir();
        if source.path().is_some_and(is_pipe) {
            let texts = self.running.texts.clone();
            return Ok(Config::from_texts(texts, &source, args)?);
        }
        let text = source.read();
        let has_text = text.as_ref().is_ok_and(|text| !text.is_empty());
        if !has_text && !self.running.texts.file.is_empty() {
            check_present(&source)?;
        }
        let text = text?;
        Ok(Config::from_text(&text, &source, args)?)
    }

    /// Returns the file to read. If the gateway started without one, it may have been created
    /// since.
    fn source_now(&self) -> Source {
        match &self.source {
            Source::BuiltIn => Source::find(None),
            source => source.clone(),
        }
    }

    /// Sets the running configuration, and records which of the `changes` await a restart.
    pub fn set_running(&mut self, config: Config, changes: &[KeyChange]) {
        let pending = changes.iter().filter(|change| change.needs_restart);
        self.pending = pending.map(|change| change.key.clone()).collect();
        self.running = Arc::new(config);
    }

    /// Raises `config.rejected`, with the first mistake and its line.
    pub fn reject(&mut self, rejection: &Rejection) {
        let consequence = match self.running.texts.rejected {
            Some(_) => "last-good.toml is used instead",
            None => "the previous settings still apply",
        };
        let [message, explained] = [rejection.outline(), rejection.summary()]
            .map(|reason| format!("the configuration was rejected, and {consequence}: {reason}"));
        if explained != message {
            log::warn!("{explained}");
        }
        let fix = match rejection.cause {
            Cause::NotKept | Cause::Absent => rejection.failure.fixes.join("; "),
            _ => "see edge-broker reload --dry-run, fix that, and run edge-broker reload".into(),
        };
        let alarm = Alarm::new(AlarmCode::ConfigRejected, wall_ms(), message, fix);
        self.rejected = Some(Rejected { alarm, explained });
    }

    pub fn trial_left_s(&self) -> Option<u64> {
        let left = self.trial_ends?.saturating_duration_since(Instant::now());
        Some(left.as_millis().div_ceil(1000) as u64)
    }

    fn pending_alarm(&self, now_ms: i64) -> Option<Alarm> {
        let keys = Some(self.pending.join(", ")).filter(|keys| !keys.is_empty())?;
        let message = format!("the configuration has changes that need a restart: {keys}");
        let fix = "restart the gateway, or undo those changes and run edge-broker reload";
        Some(Alarm::new(AlarmCode::ConfigPending, now_ms, message, fix))
    }
}

impl StatusPart {
    /// Creates the state from the configuration chosen at start-up.
    pub fn new(args: &ServeArgs, choice: Choice) -> StatusPart {
        let mut state = State {
            source: choice.source,
            running: Arc::new(choice.config),
            pending: Vec::new(),
            rejected: None,
            trial: choice.trial,
            trial_ends: None,
            last: None,
        };
        if let Some(rejection) = &choice.rejected {
            let _ = rejection.failure.report();
            state.reject(rejection);
        }
        StatusPart {
            args: args.clone(),
            edits: Arc::new(Edits::read(&state.running.storage.dir)),
            state: Live::new(state),
            compared: Mutex::default(),
        }
    }

    /// The running configuration.
    pub fn running(&self) -> Arc<Config> {
        self.state.get().running.clone()
    }

    /// Marks any trial left by the previous process as over, so that the next start uses an edited
    /// file even if this start fails.
    pub fn close_trial(&self) {
        let state = self.state.get();
        if let Some(mut trial) = state.trial.clone() {
            trial.is_over = true;
            // Ignore errors, because the reloader writes the record again and logs them.
            let _ = trial.write(&state.running.storage.dir);
        }
    }

    /// The file that a reload reads.
    pub fn source(&self) -> Source {
        self.state.get().source.clone()
    }

    /// Returns a closure that reads the file as a reload would. It can run on another thread, in
    /// case the read hangs.
    pub fn reader(&self) -> impl FnOnce() -> (Source, Result<Config, Rejection>) + Send + use<> {
        let (state, args) = (self.state(), self.args.clone());
        move || (state.source_now(), state.read_file(&args))
    }

    /// Replaces the redacted rejection message with the detailed one, in a report's alarms and
    /// verdict.
    pub fn explain_rejection(&self, report: &mut Report) {
        let state = self.state.get();
        let Some(Rejected { alarm, explained }) = &state.rejected else {
            return;
        };
        let texts = report.alarms.iter_mut().map(|it| &mut it.message);
        for text in texts.chain([&mut report.verdict.text]) {
            *text = text.replace(&alarm.message, explained);
        }
    }

    pub(super) fn state(&self) -> State {
        State::clone(&self.state.get())
    }

    pub(super) fn set(&self, state: State) {
        self.state.set(state);
    }

    /// Whether the file matches the running settings. The result is cached until either changes.
    fn is_current(&self) -> bool {
        let (version, state) = (self.state.version(), self.state.get());
        let source = state.source_now();
        let stamp = source.path().and_then(|it| Stamp::of(it.to_str()?));
        let mut compared = lock(&self.compared);
        compared.take_if(|(seen, _)| *seen != (version, stamp));
        let compare = || {
            let is_same = |file: Config| file.changes_since(&state.running).is_empty();
            let is_same = state.read_file(&self.args).is_ok_and(is_same);
            ((version, stamp), is_same && state.pending.is_empty())
        };
        compared.get_or_insert_with(compare).1
    }
}

impl Part for StatusPart {
    fn status(&self, _: &Snapshot<'_>, report: &mut Report) {
        let state = self.state.get();
        report.config = Some(ConfigState {
            source: state.source.to_string(),
            is_current: self.is_current(),
            pending: state.pending.clone(),
            trial_left_s: state.trial_left_s(),
            last_reload: state.last,
        });
        report
            .alarms
            .extend(state.rejected.as_ref().map(|it| it.alarm.clone()));
        report.alarms.extend(state.pending_alarm(report.time_ms));
        report.alarms.extend(self.edits.alarm(report.time_ms));
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async {})
    }
}
