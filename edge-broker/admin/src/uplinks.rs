//! The uplinks of a gateway: their configuration, and one handle for all kinds.

mod kafka;
mod remedies;
mod target;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::{Live, background};
use bridge::UpstreamConfig;
use cloud_sync::{CentralConfig, Commands, CommandsConfig};
use edge_site::{CursorConfig, CursorStart, Site, TopicConfig};
use host::machine;
use mqtt_door::Broker;
use sinks::archive::{ArchiveConfig, History};
use smol::channel::{Receiver, Sender, bounded};
use uplink::clock::ServerClock;
use uplink::{Client, Credential, FileProblem, Kind, Label};

use self::remedies::{Remedies, clock_offsets_ms};
pub use self::target::{CheckedSite, Target};
use self::target::{Context, Extras};
use crate::reporter::Reporter;
use crate::status::backlog::BacklogAge;
use crate::status_record::InForce;

/// A reload waits at most this long until the progress of the uplinks that it stopped is stored.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

settings::settings! {
    /// The keys that every `[[uplink]]` has.
    pub struct UplinkSettings {
        name: String = String::new(), Name,
            "The name of the uplink. Its progress is stored under this name, so a renamed uplink \
             starts afresh.";
        topics: Vec<String> = vec!["*".into()], Texts,
            "Which of the forwarded topics this uplink sends. In a name, * matches any characters.";
        hold: bool = true, Bool,
            "With true, a full log deletes the messages that this uplink has not sent only as a \
             last resort. With false, it may delete them as if they had been sent, and the ledger \
             counts them.";
        #[serde(with = "settings::text")]
        start: CursorStart = CursorStart::Now, Choice(CursorStart::NAMES),
            "Where a new uplink begins to send. \"now\" takes only new messages, and \"oldest\" \
             also takes those that are already stored.";
        backlog_age_s_max: u64 = 300, Int(0, 31_536_000),
            "An alarm is raised when messages have waited longer than this although the server is \
             answering. 0 turns the alarm off.";
    }
}

/// `[central]`, or one `[[uplink]]`.
#[derive(Debug, Clone, PartialEq)]
pub struct UplinkConfig {
    /// The settings common to all uplinks, such as the name and the topics.
    pub settings: UplinkSettings,
    /// The server to send to.
    pub target: Target,
}

impl UplinkConfig {
    /// The uplink's name.
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    /// The settings that depend on the kind of uplink.
    pub fn kind(&self) -> &dyn Kind {
        self.target.kind()
    }

    /// The label that identifies the uplink in messages.
    pub fn label(&self) -> Label {
        Label::new(self.name(), self.kind().protocol())
    }

    /// The addresses of the uplink's server.
    pub fn addresses(&self) -> Vec<String> {
        self.kind().addresses()
    }

    /// The cluster settings, if this is a Kafka uplink.
    pub fn kafka(&self) -> Option<&CentralConfig> {
        match &self.target {
            Target::Kafka(config) => Some(config),
            _ => None,
        }
    }

    /// The broker settings, if this is an MQTT uplink.
    pub fn mqtt(&self) -> Option<&UpstreamConfig> {
        match &self.target {
            Target::Mqtt(config) => Some(config),
            _ => None,
        }
    }

    /// The bucket or folder settings, if this is an archive uplink.
    pub fn archive(&self) -> Option<&ArchiveConfig> {
        match &self.target {
            Target::Archive(config) => Some(config),
            _ => None,
        }
    }

    /// The age at which a backlog raises an alarm: the configured limit plus the uplink's linger
    /// time.
    pub(crate) fn backlog_age_ms_max(&self) -> Option<u64> {
        let age_ms = self.settings.backlog_age_s_max * 1000;
        (age_ms > 0).then(|| age_ms + self.kind().linger_ms())
    }

    /// Whether the uplink learns its server's time from the responses to status records.
    fn learns_server_time(&self) -> bool {
        self.kafka().is_some_and(|it| !it.status_topic.is_empty())
    }

    /// The filters on local MQTT topics that select the records to send. `None` means all records.
    pub fn filters(&self) -> Option<Vec<String>> {
        self.kind().filters()
    }

    /// The settings of the uplink's cursor in the log.
    pub fn cursor(&self) -> CursorConfig {
        let kind = self.kind().protocol();
        let mut cursor = CursorConfig::new(self.name(), kind);
        cursor.topics.clone_from(&self.settings.topics);
        cursor.hold = self.settings.hold;
        cursor.start = self.settings.start;
        cursor
    }

    /// A warning for each pattern in the uplink's `topics` setting that matches none of the given
    /// topics.
    pub(crate) fn unmatched(&self, topics: &[(&str, &TopicConfig)]) -> Vec<String> {
        let (mut cursor, key) = (self.cursor(), self.label().key("topics"));
        let mut warnings = Vec::new();
        for entry in self.settings.topics.iter().filter(|it| *it != "*") {
            cursor.topics = vec![entry.clone()];
            if !topics
                .iter()
                .any(|(name, config)| cursor.takes(name, config))
            {
                warnings.push(format!("{entry:?} in {key} matches no forwarded topic"));
            }
        }
        warnings
    }

    /// The settings of the commands cursor, if the uplink fetches commands.
    pub fn commands_cursor(&self) -> Option<CursorConfig> {
        let is_on = self.kafka().is_some_and(|it| it.commands.is_on());
        is_on.then(|| CommandsConfig::cursor(self.name()))
    }

    /// Reads the uplink's certificate, key and password files, and returns those that cannot be
    /// used.
    pub fn check_files(&self) -> Vec<FileProblem> {
        self.kind().check_files(&self.label())
    }
}

/// An uplink that has been started.
pub struct Uplink {
    /// The configuration that the uplink was started with.
    pub config: UplinkConfig,
    pub(crate) client: Arc<dyn Client>,
    pub(crate) extras: Extras,
    pub(crate) clock: Arc<ServerClock>,
    /// The uplink's certificates and tokens, as of the last check of their files.
    pub(crate) credentials: Live<Vec<Credential>>,
    pub(crate) backlog_age: Mutex<BacklogAge>,
    remedies: Mutex<Remedies>,
    /// Whether `retry_denied` was called since the referee was last told.
    was_retried: AtomicBool,
    /// Ends the wait of a job that sends records again.
    pub(crate) retries: (Sender<()>, Receiver<()>),
}

impl Uplink {
    /// Starts the uplink. An unreachable server raises an alarm, and is retried. `is_time_source`
    /// makes this uplink's server the gateway's time source.
    fn start(
        config: UplinkConfig,
        is_time_source: bool,
        uplinks: &Uplinks,
        broker: &Broker,
    ) -> Uplink {
        let (site, history) = (&uplinks.site, &*uplinks.history);
        let cursor = site.cursor(config.name());
        let is_synced = || machine::clock_synced() == Some(true);
        let clock = Arc::new(ServerClock::new(
            is_synced,
            is_time_source,
            config.learns_server_time(),
        ));
        let context = Context {
            site,
            broker,
            history,
            cursor,
            clock: clock.clone(),
        };
        let mut extras = Extras::default();
        Uplink {
            client: config.target.start(context, &mut extras),
            extras,
            config,
            clock,
            credentials: Live::default(),
            backlog_age: Mutex::default(),
            remedies: Mutex::default(),
            was_retried: AtomicBool::default(),
            retries: bounded(1),
        }
    }

    /// Ends every wait after a refused login, right or certificate.
    pub(crate) fn retry_denied(&self) {
        self.was_retried.store(true, Ordering::Relaxed);
        self.client.retry_denied();
        let _ = self.retries.0.try_send(());
        self.extras.commands.iter().for_each(Commands::retry);
        self.extras.reporter.iter().for_each(Reporter::retry_denied);
    }
}

/// All configured uplinks. If there are Kafka uplinks, one of them comes first and counts as
/// "central".
pub struct Uplinks {
    pub(crate) site: Site,
    /// Gives the Kafka door access to records that remain only in an archive.
    pub history: Arc<History>,
    all: Live<Vec<Arc<Uplink>>>,
}

impl Uplinks {
    /// Starts all uplinks in `configs`.
    pub fn start(configs: &[UplinkConfig], site: &Site, broker: &Broker) -> Uplinks {
        let uplinks = Uplinks {
            site: site.clone(),
            history: Arc::new(History::new(site)),
            all: Live::default(),
        };
        uplinks.start_missing(configs, broker);
        uplinks
    }

    /// Stops the uplinks that a reload changes or removes, and waits until their progress is in the
    /// log. Their replacements then begin at the first undelivered message.
    pub async fn retire(&self, stays: impl Fn(&UplinkConfig) -> bool) {
        let all = self.all().into_iter();
        let (staying, leaving): (Vec<_>, Vec<_>) = all.partition(|one| stays(&one.config));
        if leaving.is_empty() {
            return;
        }
        stop_all(leaving).await;
        self.all.set(staying);
        // The empty query ensures that the site has received their progress, which the flush then
        // writes.
        let _ = self.site.ask(|_| ()).await;
        base::within(PROGRESS_TIMEOUT, self.site.flush()).await;
    }

    /// Starts those of `configs` that do not run yet.
    pub fn start_missing(&self, configs: &[UplinkConfig], broker: &Broker) {
        let is_time_source = |it: &&UplinkConfig| match &it.target {
            Target::Http(config) => config.is_influx(),
            _ => it.label().is_central() && it.learns_server_time(),
        };
        let time_source = configs.iter().find(is_time_source);
        let get_or_start = |config: &UplinkConfig| {
            let is_time_source = time_source == Some(config);
            let start = || Uplink::start(config.clone(), is_time_source, self, broker).into();
            self.get(config.name()).unwrap_or_else(start)
        };
        self.all.set(configs.iter().map(get_or_start).collect());
        // A stopped uplink's archive reader stays in use until this point. Without a reader, a
        // consumer of the archive would be told that its offset is out of range.
        let reader = self.all().iter().find_map(|it| it.extras.reader.clone());
        self.history.set_reader(reader);
        if time_source.is_none() {
            base::date::forget_central();
        }
    }

    /// Passes the report to each uplink's reporter, which sends a status record if one is due.
    pub(crate) fn handle_report(&self, report: &crate::report::Report, in_force: InForce<'_>) {
        if report.clock.synced == Some(true) {
            base::date::forget_central();
        }
        let offsets_ms = clock_offsets_ms();
        for uplink in self.all() {
            if base::lock(&uplink.remedies).handle_clock(offsets_ms) {
                uplink.retry_denied();
            }
        }
        for reporter in self.all().iter().flat_map(|one| &one.extras.reporter) {
            reporter.handle_report(report, in_force);
        }
    }

    /// Waits until the log has the progress that the reports of the uplinks show.
    pub(crate) async fn store_progress(&self) -> Result<(), edge_site::Refused> {
        for uplink in self.all() {
            uplink.client.record_progress();
        }
        self.site.flush().await
    }

    /// The running uplinks.
    pub(crate) fn all(&self) -> Vec<Arc<Uplink>> {
        self.all.get().to_vec()
    }

    /// The configurations of the running uplinks.
    pub(crate) fn configs(&self) -> Vec<UplinkConfig> {
        self.all().iter().map(|one| one.config.clone()).collect()
    }

    /// The uplink of that name.
    pub fn get(&self, name: &str) -> Option<Arc<Uplink>> {
        self.all().into_iter().find(|one| one.config.name() == name)
    }

    /// Reads the credential files of all uplinks, and returns those that cannot be used.
    pub(crate) fn check_files(&self) -> Vec<(Label, FileProblem)> {
        let problems = |config: &UplinkConfig| {
            let label = std::iter::repeat(config.label());
            label.zip(config.check_files())
        };
        self.configs().iter().flat_map(problems).collect()
    }

    /// Rereads the certificates and tokens of all uplinks.
    pub(crate) fn read_credentials(&self) {
        for uplink in self.all() {
            uplink
                .credentials
                .set(uplink.config.kind().files().credentials());
        }
    }

    /// Ends the waits of the denied uplinks whose secrets or certificates have changed. Blocks.
    pub(crate) fn retry_with_new_files(&self) {
        for uplink in self.all() {
            let stamps = base::pki::stamps(&uplink.config.kind().files().paths());
            if base::lock(&uplink.remedies).handle_stamps(stamps) {
                uplink.retry_denied();
            }
        }
    }

    /// Whether the waits of central were ended since the last call. The referee uses its login.
    pub(crate) fn take_central_retry(&self) -> bool {
        let central = self.get(edge_site::CENTRAL);
        central.is_some_and(|it| it.was_retried.swap(false, Ordering::Relaxed))
    }

    /// Stops all uplinks.
    pub(crate) async fn stop(&self) {
        stop_all(self.all()).await;
    }
}

/// Stops uplinks at the same time, because each waits a moment for its last responses.
async fn stop_all(uplinks: Vec<Arc<Uplink>>) {
    let stop = |one: Arc<Uplink>| background::spawn(async move { one.client.shell().stop().await });
    for task in Vec::from_iter(uplinks.into_iter().map(stop)) {
        task.await;
    }
}
