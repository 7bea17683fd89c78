//! The steps of `uplink check` for an MQTT uplink. The *in lines* and *out lines* are the entries
//! of its `in` and `out` settings.
//!
//! A gateway may be running, and a broker disconnects a client when another one connects with the
//! same id. The check therefore logs in with its own id and without a will. It publishes nothing
//! and leaves no session behind.

use std::sync::Arc;

use mqtt_door::codec::client::{ServerConnAck, ServerPacket, ServerProperties, explain};
use mqtt_door::codec::packet::{QoS, Reason, RetainHandling, Version};
use uplink::check::{Check, Step};
use uplink::{ConnectError, Guarantee};

use crate::config::{Profile, UpstreamConfig};
use crate::dial::Endpoint;
use crate::limits::Granted;
use crate::mapping::Subscription;
use crate::probe::Probe;
use crate::settings::{Dialect, Settings};

const FOREIGN_SESSION: &str = "the broker has a session for this login, so it seems to ignore the \
    client id. The session is left as it is, and the in lines are not tried. A running gateway was \
    disconnected for a moment";

const IOT_HUB_SKIP_REASON: &str = "IoT Hub would close the connection of a running gateway";
const EVENT_GRID_SKIP_REASON: &str = "Event Grid allows a client one session by default, and that \
    is the gateway's";

/// How long Event Grid retains a session, unless its namespace allows more.
const EVENT_GRID_SESSION_S: u32 = 3600;

/// Tries each address of an uplink as far as that is possible without disturbing a gateway.
pub async fn check(config: &UpstreamConfig, uplink_name: &str, site_name: &str) -> Check {
    let settings = Settings::new(config.clone(), uplink_name, site_name);
    let mut check = Check::default();
    for endpoint in Endpoint::all(&settings, &Arc::default()) {
        let mut checker = Checker {
            settings: &settings,
            endpoint,
            check: &mut check,
        };
        let version = match config.profile {
            Profile::AzureIotHub => checker.check_without_login(IOT_HUB_SKIP_REASON).await,
            Profile::AzureEventGrid => checker.check_without_login(EVENT_GRID_SKIP_REASON).await,
            _ => checker.check_with_login().await,
        };
        let guarantee = version.map(|version| guarantee(&settings, version));
        check.guarantee = check.guarantee.take().or(guarantee);
    }
    check
}

fn guarantee(settings: &Settings, version: Version) -> String {
    let mut description = Guarantee::AtLeastOnce.as_str().to_owned();
    let mut lines = settings.mapping.outs.iter().chain(&settings.mapping.ins);
    if lines.any(|line| line.qos == QoS::AtMostOnce) {
        description += ", except for the lines with qos = 0";
    }
    if version == Version::V4 {
        description += "; with MQTT 3.1.1, the broker may acknowledge a message that it refuses";
    }
    description
}

/// The check of one address.
struct Checker<'a> {
    settings: &'a Settings,
    endpoint: Endpoint,
    check: &'a mut Check,
}

impl Checker<'_> {
    fn push_dial(&mut self, error: Option<&ConnectError>) {
        let (address, user) = (&self.endpoint.address, self.endpoint.user(self.settings));
        let (server, login) = (
            (&*address.host, address.port),
            user.map(|it| format!("as {it}")),
        );
        (self.check).push_dial(&self.endpoint.dialer, server, login.as_deref(), error);
    }

    /// Checks a service at which no second client can use the login of the gateway.
    async fn check_without_login(&mut self, why: &str) -> Option<Version> {
        let dialed = self.endpoint.dial(self.settings).await;
        self.push_dial(dialed.as_ref().err());
        dialed.ok()?;
        let why = format!("not tried, because {why}");
        self.check.steps.pop();
        self.check
            .push(Step::warning("login", why).fix("start the gateway, and see edge-broker status"));
        let version = self.settings.dialects().first()?.version();
        self.push_limits(version, &ServerProperties::default());
        if self.settings.config.profile == Profile::AzureEventGrid {
            self.push_expiry("by default, Event Grid", EVENT_GRID_SESSION_S);
        }
        Some(version)
    }

    /// Whether the broker has to keep messages while the link is down.
    fn needs_session(&self) -> bool {
        !self.settings.mapping.ins.is_empty() && !self.settings.config.clean_session
    }

    /// Warns if the broker grants a shorter session expiry than the uplink requests.
    fn push_expiry(&mut self, broker: &str, granted_s: u32) {
        let requested_s = self.settings.limits.session_expiry_s;
        if !self.needs_session() || granted_s >= requested_s {
            return;
        }
        let key = self.settings.label.key("session_expiry_s");
        let detail = format!(
            "{broker} keeps it for {granted_s} s instead of {requested_s} s, so a longer outage \
             loses the messages of the in lines"
        );
        let setting = match granted_s {
            0 => format!("{} = true", self.settings.label.key("clean_session")),
            _ => format!("{key} = {granted_s}"),
        };
        let fix = format!("raise the limit at the broker, or accept it with {setting}");
        self.check.push(Step::warning("session", detail).fix(fix));
    }

    async fn check_with_login(&mut self) -> Option<Version> {
        let connected = self.log_in().await;
        self.push_dial(connected.as_ref().err());
        let Ok((mut probe, connack)) = connected else {
            self.explain_own_id();
            return None;
        };
        let (dialect, id) = (probe.dialect, self.client_id());
        if !probe.dialed.is_private && !self.settings.config.password_file.is_empty() {
            let fix = format!(
                "use mqtts:// or wss:// in {}",
                self.settings.label.address_key()
            );
            let step = Step::warning("password", "everybody on the way can read it");
            self.check.push(step.fix(fix));
        }
        let detail = format!("{}, tried with the client id {id}", dialect.name());
        self.check.push(Step::ok("protocol", detail));
        self.push_limits(dialect.version(), &connack.properties);
        if let Some(granted_s) = connack.properties.session_expiry_s {
            self.push_expiry("the broker", granted_s);
        }
        if connack.session_present {
            self.check.push(Step::warning("session", FOREIGN_SESSION));
        } else {
            for subscription in self.settings.mapping.subscriptions() {
                let step = self
                    .subscribe(&mut probe, &subscription, &connack.properties)
                    .await;
                self.check.push(step);
            }
        }
        probe.disconnect().await;
        Some(dialect.version())
    }

    fn client_id(&self) -> String {
        format!("{}-check", self.settings.client_id)
    }

    /// Adds a hint about the check's client id. A broker that ties rights to the client id may
    /// refuse the check but accept the gateway.
    fn explain_own_id(&mut self) {
        let fix = format!(
            "the check connects as {}, to leave a running gateway alone; the broker must allow \
             that id, too",
            self.client_id()
        );
        let last = self.check.steps.last_mut();
        if let Some(step) = last.filter(|step| step.name == "login" || step.name == "protocol") {
            step.fixes.push(fix);
        }
    }

    /// Logs in, first without a clean start if the uplink needs a session. Some brokers use the
    /// user name as the client id, and a clean start would then discard the messages queued for the
    /// gateway.
    async fn log_in(&self) -> Result<(Probe, ServerConnAck), ConnectError> {
        let mut granted_s = None;
        if self.needs_session() {
            let (probe, connack) = self.connect(false).await?;
            if connack.session_present {
                return Ok((probe, connack));
            }
            granted_s = connack.properties.session_expiry_s;
            probe.disconnect().await;
        }
        let (probe, mut connack) = self.connect(true).await?;
        // Only the first connection requested the same session expiry as the gateway.
        connack.properties.session_expiry_s = granted_s;
        Ok((probe, connack))
    }

    async fn connect(&self, is_clean: bool) -> Result<(Probe, ServerConnAck), ConnectError> {
        Probe::connect(self.settings, &self.endpoint, &self.client_id(), is_clean).await
    }

    fn push_limits(&mut self, version: Version, broker: &ServerProperties) {
        let (limits, granted) = (
            &self.settings.limits,
            Granted::new(self.settings, version, broker),
        );
        let sizes = [
            granted.packet_bytes_max.map_or(0, u64::from),
            limits.packet_bytes_max,
        ];
        let figures = [
            (granted.in_flight_max as u64, "messages in flight"),
            (
                sizes
                    .into_iter()
                    .filter(|bytes| *bytes > 0)
                    .min()
                    .unwrap_or(0),
                "bytes in a packet",
            ),
            (limits.messages_per_s_max, "messages a second"),
            (limits.bytes_per_s_max, "bytes a second"),
            (limits.topic_levels_max.into(), "levels in a topic"),
            (limits.topic_bytes_max.into(), "bytes in a topic"),
        ];
        let nonzero = figures.into_iter().filter(|(figure, _)| *figure > 0);
        let mut description: Vec<_> = nonzero
            .map(|(figure, unit)| format!("{figure} {unit}"))
            .collect();
        description.extend((!granted.retain).then(|| "no retain flag".to_owned()));
        self.check.push(Step::ok("limits", description.join(", ")));
    }

    async fn subscribe(
        &self,
        probe: &mut Probe,
        subscription: &Subscription,
        broker: &ServerProperties,
    ) -> Step {
        let name = format!("in[{}]", subscription.line);
        let filter = String::from_utf8_lossy(&subscription.filter);
        if subscription.echoes && probe.dialect == Dialect::V311 {
            let why = "stays off: the broker would send back what the out lines send";
            return Step::failed(name, format!("{filter} {why}"))
                .fix("give the in and out lines different topics at the broker, by remote_prefix");
        }
        if subscription.is_shared() && broker.refuses_shared {
            let why = "stays off: the broker has no shared subscriptions";
            return Step::failed(name, format!("{filter} {why}")).fix("leave out $share/GROUP/");
        }
        let is_aws = self.settings.config.profile == Profile::AwsIot;
        let remark = match subscription.is_shared() || is_aws && filter.contains(['+', '#']) {
            true => ", without the messages that are retained already",
            false => "",
        };
        probe.subscribe(subscription, RetainHandling::Never).await;
        match probe.answer().await.map(granted) {
            Err(error) => Step::of_error(name, &error, &self.settings.label),
            Ok(code) if code.is_error() => {
                Step::failed(name, format!("{filter} is refused: {}", explain(code)))
                    .fix("let the client subscribe to it at the broker, or change the line")
            }
            Ok(Reason(qos)) if qos < subscription.qos as u8 => {
                let why = "is granted at QoS 0 only, so its messages may be lost";
                Step::warning(name, format!("{filter} {why}"))
            }
            Ok(Reason(qos)) => Step::ok(name, format!("{filter} is granted at QoS {qos}{remark}")),
        }
    }
}

/// Extracts the reason code from the broker's response to a SUBSCRIBE.
fn granted(answer: ServerPacket) -> Reason {
    match answer {
        ServerPacket::SubAck(_, codes) => codes.first().copied().unwrap_or(Reason::UNSPECIFIED),
        ServerPacket::Disconnect(reason, _) if reason.is_error() => reason,
        _ => Reason::UNSPECIFIED,
    }
}
