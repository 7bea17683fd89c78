//! The uplinks of a gateway: their configuration, and one handle for both kinds.

use std::sync::Arc;
use std::time::Duration;

use bridge::Bridge;
use bridge::upstream::{self, Upstream, UpstreamConfig};
use cloud_sync::{CentralConfig, CloudSync, Command, Commands, CommandsConfig};
use door::{Live, background};
use edge_site::{CursorConfig, CursorKind, CursorStart, Record, Site};
use host::machine;
use uplink::clock::ServerClock;
use uplink::{Credential, FileProblem, Label, token};

use crate::reporter::{KafkaOutlet, Outlet, Reporter};

/// A reload waits at most this long until the progress of the uplinks that it stopped is stored.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

settings::settings! {
    /// The keys that every `[[uplink]]` has.
    pub struct UplinkSettings {
        name: String = String::new(), Name,
            "its progress is stored under this name, so a new name starts anew";
        topics: Vec<String> = vec!["*".into()], Texts,
            "which of the forwarded topics it takes; * = any characters";
        hold: bool = true, Bool,
            "true = messages that it lacks are the last to go when space is short | false = they \
             go as if it had them, and are counted in the ledger";
        #[serde(with = "settings::text")]
        start: CursorStart = CursorStart::Now, Choice(CursorStart::NAMES),
            "where a new uplink begins: now | oldest = with the messages that are stored already";
    }
}

/// `[central]`, or one `[[uplink]]`.
#[derive(Debug, Clone, PartialEq)]
pub struct UplinkConfig {
    /// Its name, and the topics that it takes.
    pub settings: UplinkSettings,
    /// The server that it sends to.
    pub target: Target,
}

/// The server of an uplink.
#[derive(Debug, Clone, PartialEq)]
pub enum Target {
    /// A Kafka cluster.
    Kafka(Box<CentralConfig>),
    /// An MQTT broker.
    Mqtt(Box<UpstreamConfig>),
}

impl UplinkConfig {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    /// Identifies it in messages.
    pub fn label(&self) -> Label {
        match self.target {
            Target::Kafka(_) => Label::kafka(self.name()),
            Target::Mqtt(_) => Label::mqtt(self.name()),
        }
    }

    /// The addresses of its server.
    pub fn addresses(&self) -> &[String] {
        match &self.target {
            Target::Kafka(config) => &config.bootstrap,
            Target::Mqtt(config) => &config.mqtt,
        }
    }

    /// The settings of its cluster, if it sends to Kafka.
    pub fn kafka(&self) -> Option<&CentralConfig> {
        match &self.target {
            Target::Kafka(config) => Some(config),
            Target::Mqtt(_) => None,
        }
    }

    /// Whether its login is signed with the time, and so is refused while the clock is wrong.
    pub(crate) fn signs_with_clock(&self) -> bool {
        match &self.target {
            Target::Kafka(config) => !config.sasl.aws_credentials_file.is_empty(),
            Target::Mqtt(config) => !config.sas_key_file.is_empty(),
        }
    }

    /// Whether it learns its server's time, from the answers to status records.
    fn asks_for_time(&self) -> bool {
        self.kafka().is_some_and(|it| !it.status_topic.is_empty())
    }

    /// Reads its certificates and tokens, and returns those that have a known end.
    pub(crate) fn credentials(&self) -> Vec<Credential> {
        let (certificate, authority, secrets) = match &self.target {
            Target::Kafka(it) => {
                let secrets = vec![
                    ("sasl.password_file", &it.sasl.password_file),
                    (token::TOKEN_FILE, &it.sasl.token_file),
                    (token::AWS_CREDENTIALS_FILE, &it.sasl.aws_credentials_file),
                ];
                (&it.tls.cert_file, &it.tls.ca_file, secrets)
            }
            Target::Mqtt(it) => {
                let secrets = vec![("password_file", &it.password_file)];
                (&it.tls.cert_file, &it.tls.ca_file, secrets)
            }
        };
        let certificates = [
            Credential::of_chain("tls.cert_file", certificate),
            Credential::of_authorities("tls.ca_file", authority),
        ];
        let secrets = secrets.into_iter();
        let tokens = secrets.map(|(key, path)| Credential::of_secret(key, path));
        certificates.into_iter().chain(tokens).flatten().collect()
    }

    /// The settings of its cursor in the log.
    pub fn cursor(&self) -> CursorConfig {
        let kind = match self.target {
            Target::Kafka(_) => CursorKind::Kafka,
            Target::Mqtt(_) => CursorKind::Mqtt,
        };
        let mut cursor = CursorConfig::new(self.name(), kind);
        cursor.topics.clone_from(&self.settings.topics);
        cursor.hold = self.settings.hold;
        cursor.start = self.settings.start;
        cursor
    }

    /// The settings of the cursor for its commands, if it fetches any.
    pub fn commands_cursor(&self) -> Option<CursorConfig> {
        let is_on = self.kafka().is_some_and(|it| it.commands.is_on());
        is_on.then(|| CommandsConfig::cursor(self.name()))
    }

    /// Reads its certificates, keys and passwords, and returns those that cannot be used.
    pub fn check_files(&self) -> Vec<FileProblem> {
        match &self.target {
            Target::Kafka(config) => cloud_sync::check_files_of(&self.label(), config),
            Target::Mqtt(config) => upstream::check_files(&self.label(), config),
        }
    }
}

/// An uplink that has been started.
pub struct Uplink {
    /// The configuration that it was started with.
    pub config: UplinkConfig,
    client: Client,
    pub(crate) clock: Arc<ServerClock>,
    /// As of the last look at its files.
    pub(crate) credentials: Live<Vec<Credential>>,
    pub(crate) commands: Option<Commands>,
    pub(crate) reporter: Option<Reporter>,
}

enum Client {
    Kafka(CloudSync),
    Mqtt(Upstream),
}

impl Uplink {
    /// Starts it. A server that cannot be reached is an alarm, and is tried again.
    pub fn start(config: UplinkConfig, site: &Site, bridge: &Bridge) -> Uplink {
        let cursor = site.cursor(config.name());
        let is_synced = || machine::clock_synced() == Some(true);
        let (is_central, is_asked) = (config.label().is_central(), config.asks_for_time());
        let clock = Arc::new(ServerClock::new(is_synced, is_central, is_asked));
        let client = match config.target.clone() {
            Target::Kafka(config) => {
                let (site, clock) = (site.clone(), clock.clone());
                Client::Kafka(cloud_sync::start_with_clock(*config, site, cursor, clock))
            }
            Target::Mqtt(config) => Client::Mqtt(upstream::start(*config, bridge, cursor)),
        };
        let commands = match (&client, config.kafka().filter(|it| it.commands.is_on())) {
            (Client::Kafka(client), Some(kafka)) => {
                Some(client.fetch_commands(kafka, site, encode))
            }
            _ => None,
        };
        Uplink {
            reporter: reporter(&client, &config.target, &clock, site),
            credentials: Live::default(),
            clock,
            config,
            client,
            commands,
        }
    }

    pub(crate) fn report(&self) -> uplink::Report {
        match &self.client {
            Client::Kafka(client) => client.report(),
            Client::Mqtt(client) => client.report(),
        }
    }

    /// Tries a topic again at once. Returns false if this uplink does not take the topic.
    pub(crate) async fn retry(&self, topic: &str) -> bool {
        match &self.client {
            Client::Kafka(client) => client.retry(topic).await,
            Client::Mqtt(client) => client.retry(topic).await,
        }
    }

    async fn stop(&self) {
        match &self.client {
            Client::Kafka(client) => client.stop().await,
            Client::Mqtt(client) => client.stop().await,
        }
    }
}

fn encode(command: &Command<'_>) -> Result<Record, &'static str> {
    bridge::command_record(&command.record, command.topic, command.id, command.expiry_s)
}

fn reporter(
    client: &Client,
    target: &Target,
    clock: &Arc<ServerClock>,
    site: &Site,
) -> Option<Reporter> {
    let (outlet, interval_s) = match (client, target) {
        (Client::Kafka(client), Target::Kafka(it)) if !it.status_topic.is_empty() => {
            let outlet = KafkaOutlet::new(client.status_topic(it), clock.clone(), site.clone());
            (Outlet::Kafka(outlet.into()), it.status_interval_s)
        }
        (Client::Mqtt(client), Target::Mqtt(it)) if !it.status_topic.is_empty() => {
            (Outlet::Mqtt(client.clone()), it.status_interval_s)
        }
        _ => return None,
    };
    Some(Reporter::start(outlet, interval_s))
}

/// All uplinks of the configuration. If any sends to Kafka, the first one does, and is "central".
pub struct Uplinks {
    pub(crate) site: Site,
    all: Live<Vec<Arc<Uplink>>>,
}

impl Uplinks {
    /// Starts each of them.
    pub fn start(configs: &[UplinkConfig], site: &Site, bridge: &Bridge) -> Uplinks {
        let uplinks = Uplinks {
            site: site.clone(),
            all: Live::default(),
        };
        uplinks.complete(configs, bridge);
        uplinks
    }

    /// Stops the uplinks that a reload changes or removes, and waits until the log knows how far
    /// they have come. So their successors begin with the first message that was not delivered.
    pub async fn retire(&self, stays: impl Fn(&UplinkConfig) -> bool) {
        let all = self.all().into_iter();
        let (staying, leaving): (Vec<_>, Vec<_>) = all.partition(|one| stays(&one.config));
        if leaving.is_empty() {
            return;
        }
        stop_all(leaving).await;
        self.all.set(staying);
        // The first call makes sure that the site has their notes, which go with the next frame.
        let _ = self.site.ask(|_| ()).await;
        door::within(PROGRESS_TIMEOUT, self.site.flush()).await;
    }

    /// Starts those of `configs` that do not run yet.
    pub fn complete(&self, configs: &[UplinkConfig], bridge: &Bridge) {
        let one = |config: &UplinkConfig| {
            let start = || Uplink::start(config.clone(), &self.site, bridge).into();
            self.get(config.name()).unwrap_or_else(start)
        };
        self.all.set(configs.iter().map(one).collect());
        let tells_date = |it: &UplinkConfig| it.label().is_central() && it.asks_for_time();
        if !configs.iter().any(tells_date) {
            door::date::forget_central();
        }
    }

    /// Lets each of them report the gateway, if that is due.
    pub(crate) fn handle_report(&self, report: &crate::report::Report) {
        if report.clock.synced == Some(true) {
            door::date::forget_central();
        }
        for reporter in self.all().iter().flat_map(|one| &one.reporter) {
            reporter.handle_report(report);
        }
    }

    /// Those that run now.
    pub(crate) fn all(&self) -> Vec<Arc<Uplink>> {
        self.all.get().to_vec()
    }

    /// The configuration of each.
    pub(crate) fn configs(&self) -> Vec<UplinkConfig> {
        self.all().iter().map(|one| one.config.clone()).collect()
    }

    /// The uplink of that name.
    pub fn get(&self, name: &str) -> Option<Arc<Uplink>> {
        self.all().into_iter().find(|one| one.config.name() == name)
    }

    /// Reads the files of all of them, and returns those that cannot be used.
    pub(crate) fn check_files(&self) -> Vec<(Label, FileProblem)> {
        let of_one = |config: &UplinkConfig| {
            let label = std::iter::repeat(config.label());
            label.zip(config.check_files())
        };
        self.configs().iter().flat_map(of_one).collect()
    }

    /// Reads the certificates and tokens of all of them again.
    pub(crate) fn read_credentials(&self) {
        for uplink in self.all() {
            uplink.credentials.set(uplink.config.credentials());
        }
    }

    /// Stops all of them.
    pub(crate) async fn stop(&self) {
        stop_all(self.all()).await;
    }
}

/// Stops uplinks at the same time, because each waits a moment for its last responses.
async fn stop_all(uplinks: Vec<Arc<Uplink>>) {
    let stop = |one: Arc<Uplink>| background::spawn(async move { one.stop().await });
    for task in Vec::from_iter(uplinks.into_iter().map(stop)) {
        task.await;
    }
}
