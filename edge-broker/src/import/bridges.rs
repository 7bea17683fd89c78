//! Translates Mosquitto's `connection` blocks to `[[uplink]]` sections.
//!
//! An uplink is commented out if it would be less secure than the bridge, or if the gateway would
//! reject it. Passwords are never printed, but are saved to separate files.

mod block;
mod remarks;
mod topics;

use std::path::PathBuf;

use self::block::Block;
use self::topics::Topic;
use super::certificates::{Files, LEGACY_BROKER_NOTE};
use super::draft::{Draft, Password, Section, Uplink, quoted};
use super::source::Line;
use crate::cli::ServeArgs;
use crate::config::{Config, Source};

/// The facts about this machine that a bridge depends on.
#[derive(Default)]
pub struct Machine {
    /// The host name, from which Mosquitto derives a bridge's default client id.
    pub host_name: String,
    /// The absolute path of the folder for password files.
    pub secrets: PathBuf,
}

/// Options that map directly to a key of `[uplink.tls]`.
const TLS_KEYS: [(&str, &str); 3] = [
    ("bridge_certfile", "cert_file"),
    ("bridge_keyfile", "key_file"),
    ("bridge_alpn", "alpn"),
];

/// The usual locations of the system's trusted CA certificates.
const SYSTEM_AUTHORITIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// The longest name that an uplink gets, without the number that makes it unique.
const NAME_BYTES_MAX: usize = 24;

/// Adds an uplink for each bridge.
pub fn take(draft: &mut Draft, lines: &[Line], machine: &Machine) {
    let (blocks, strays) = Block::all(lines);
    for line in strays {
        draft.report_unsupported(line, remarks::STRAY);
    }
    let queue_qos0 = lines.iter().rfind(|line| line.key == "queue_qos0_messages");
    let queues_qos0 = queue_qos0.and_then(Line::flag) == Some(true);
    // The name `central` is reserved for the `[central]` section.
    let mut names = vec!["central".to_owned()];
    for block in &blocks {
        let name = unique_name(block.head.word(), &names);
        let mut bridge = Bridge {
            block,
            draft,
            keys: Section::default(),
        };
        bridge.keys.add("name", quoted(&name), Some(block.head));
        bridge.take_broker(&machine.host_name);
        bridge.take_password(machine.secrets.join(format!("{name}.password")));
        bridge.take_version();
        bridge.take_numbers(lines);
        bridge.take_state_topic(&machine.host_name);
        if blocks.iter().any(|other| block.relays_from(other)) {
            bridge.keys.add("relay", "true".into(), None);
        }
        bridge.finish(queues_qos0);
        names.push(name);
    }
    if !blocks.is_empty() {
        let differences = [remarks::BACKLOG, remarks::CLIENT_ID];
        draft.differences.extend(differences.map(str::to_owned));
    }
    if draft.unqueued_lines > 0 {
        draft.differences.push(remarks::UNQUEUED.to_owned());
    }
}

/// Derives a unique uplink name that is also safe to use in a file name.
fn unique_name(wanted: &str, taken: &[String]) -> String {
    let words = wanted.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut base = words.join("-").to_ascii_lowercase();
    base.truncate(NAME_BYTES_MAX);
    let base = match base.trim_matches('-') {
        "" => "bridge",
        base => base,
    };
    let (mut name, mut number) = (base.to_owned(), 1);
    while taken.contains(&name) {
        number += 1;
        name = format!("{base}-{number}");
    }
    name
}

/// The state of translating one `connection` block.
struct Bridge<'b> {
    block: &'b Block<'b>,
    draft: &'b mut Draft,
    keys: Section,
}

impl Bridge<'_> {
    fn take_broker(&mut self, host_name: &str) {
        let (block, keys) = (self.block, &mut self.keys);
        let urls: Vec<String> = block.urls().iter().map(|url| quoted(url)).collect();
        let urls = match &urls[..] {
            [only] => only.clone(),
            several => format!("[{}]", several.join(", ")),
        };
        keys.add("mqtt", urls, block.line("address"));
        if let Some(profile) = block.profile() {
            keys.add("profile", quoted(profile), block.line("address"));
        }
        let client_id = quoted(&block.client_id(host_name));
        keys.add("client_id", client_id, block.line("remote_clientid"));
        if let Some(line) = block.line("local_clientid") {
            keys.add("local_client_id", quoted(&line.value), Some(line));
        }
        if let Some(line) = block.line("remote_username") {
            keys.add("user", quoted(&line.value), Some(line));
        }
        if let Some(line) = block.line_with_flag("cleansession", true) {
            keys.add("clean_session", "true".into(), Some(line));
        }
        if let Some(line) = block.line_with_flag("bridge_outgoing_retain", false) {
            keys.add("retain", "false".into(), Some(line));
        }
    }

    fn take_password(&mut self, path: PathBuf) {
        let Some(line) = self.block.line("remote_password") else {
            return;
        };
        if self.block.line("remote_username").is_none() {
            return self.draft.report_needless(line, remarks::NO_USER);
        }
        let file = quoted(&path.to_string_lossy());
        self.keys.add("password_file", file, Some(line));
        let text = line.value.clone();
        self.draft.passwords.push(Password { path, text });
    }

    fn take_version(&mut self) {
        let block = self.block;
        let line = block.line("bridge_protocol_version");
        let no_try_private = block.line_with_flag("try_private", false);
        // No hosted service documents support for `try_private`, so assume that they echo messages.
        let gets_echoes =
            block.has_echoes() && (no_try_private.is_some() || block.profile().is_some());
        let version = match line.map_or("mqttv311", Line::word) {
            _ if block.profile() == Some(block::AZURE_IOT_HUB) => "3.1.1",
            "mqttv50" => "5",
            "mqttv311" if !gets_echoes => "3.1.1",
            "mqttv311" => {
                self.draft
                    .report_unsupported(no_try_private.unwrap_or(block.head), remarks::ECHO);
                "auto"
            }
            _ => {
                self.draft
                    .report_unsupported(line.unwrap_or(block.head), remarks::VERSION);
                "auto"
            }
        };
        self.keys.add("version", quoted(version), line);
        if no_try_private.is_some() {
            self.keys.add("try_private", "false".into(), no_try_private);
        }
    }

    fn take_numbers(&mut self, all: &[Line]) {
        let block = self.block;
        // Hosted services reject values outside this range, and Mosquitto raises anything below 5 s
        // to 5 s.
        let keep_alive_s = match block.profile() {
            Some(_) => (30, 1160),
            None => (5, u16::MAX.into()),
        };
        let numbers = [
            ("keepalive_interval", "keep_alive_s", keep_alive_s),
            ("bridge_max_packet_size", "packet_bytes_max", (1, 256 << 20)),
            (
                "bridge_session_expiry_interval",
                "session_expiry_s",
                (1, u32::MAX.into()),
            ),
        ];
        for (option, key, (least, most)) in numbers {
            let Some(line) = block.line(option) else {
                continue;
            };
            match line.word().parse::<u64>() {
                Ok(0) if key != "keep_alive_s" => {}
                Ok(n) => (self.keys).add(key, n.clamp(least, most).to_string(), Some(line)),
                Err(_) => self.draft.report_unsupported(line, remarks::NOT_A_NUMBER),
            }
        }
        // This broker-wide option is usually lowered to suit the upstream broker.
        let line = all.iter().rfind(|line| line.key == "max_inflight_messages");
        if let Some(count @ 1..20_u16) = line.and_then(|line| line.word().parse().ok()) {
            self.keys.add("in_flight_max", count.to_string(), line);
        }
    }

    fn take_state_topic(&mut self, host_name: &str) {
        let block = self.block;
        if block.line_with_flag("notifications", false).is_some() {
            return;
        }
        let named = block.line("notification_topic");
        let topic = match named {
            Some(line) => line.value.clone(),
            None => format!(
                "$SYS/broker/connection/{}/state",
                block.client_id(host_name)
            ),
        };
        self.keys.add("state_topic", quoted(&topic), named);
        let local_only = block.line_with_flag("notifications_local_only", true);
        if local_only.is_some() || block.profile().is_some() && topic.starts_with('$') {
            self.keys.add("state_local_only", "true".into(), local_only);
        }
    }

    /// Adds the TLS and topic subsections, and decides whether the uplink is enabled.
    fn finish(self, queues_qos0: bool) {
        let (block, draft) = (self.block, self.draft);
        let mut sections = vec![("[[uplink]]", self.keys)];
        sections.extend(tls(block, draft).map(|section| ("[uplink.tls]", section)));
        for topic in block.outs() {
            let is_queued = block.queues(topic, queues_qos0);
            sections.push(topic.out_section(is_queued, queues_qos0));
            draft.unqueued_lines += usize::from(!is_queued || !queues_qos0);
        }
        sections.extend(block.ins().into_iter().map(Topic::in_section));
        let mut uplink = Uplink {
            sections,
            is_off: false,
        };
        let mut blockers = remarks::blockers(block);
        if blockers.is_empty() {
            blockers.extend(refusal(&uplink).map(|why| (block.head, why)));
        }
        for (line, remedy) in &blockers {
            draft.report_unsupported(line, &format!("{}\n{remedy}", remarks::TURNS_OFF));
        }
        uplink.is_off = !blockers.is_empty();
        if let Some((_, keys)) = uplink.sections.first_mut().filter(|_| uplink.is_off) {
            // An uplink that is enabled later would otherwise skip the messages imported from its
            // bridge's queue.
            keys.add("start", quoted("oldest"), None);
        }
        draft.uplinks.push(uplink);
        remarks::add(draft, block);
    }
}

fn tls(block: &Block, draft: &mut Draft) -> Option<Section> {
    let mut section = block.has_tls().then(Section::default)?;
    let is_custom = |line: &&Line| !SYSTEM_AUTHORITIES.contains(&line.value.trim_end_matches('/'));
    let folder = block.line("bridge_capath").filter(is_custom);
    let files = Files {
        own: block.line("bridge_certfile"),
        key: block.line("bridge_keyfile"),
        authorities: block.line("bridge_cafile").or(folder),
    };
    if let Some(line) = files.authorities {
        section.add("ca_file", quoted(&line.value), Some(line));
    }
    for (option, key) in TLS_KEYS {
        if let Some(line) = block.line(option) {
            section.add(key, quoted(&line.value), Some(line));
        }
    }
    if let Some(line) = block
        .line("bridge_tls_version")
        .filter(|it| it.word() == "tlsv1.3")
    {
        section.add("version_min", quoted("1.3"), Some(line));
    }
    files.take(draft, &mut section, LEGACY_BROKER_NOTE);
    (!section.is_empty()).then_some(section)
}

/// The reasons why the gateway would not start with this uplink.
fn refusal(uplink: &Uplink) -> Option<String> {
    let refused = Config::from_text(&uplink.text(), &Source::BuiltIn, &ServeArgs::default())
        .and_then(Config::without_mistakes);
    let problems = refused.err()?.problems.into_iter();
    // Ignore errors in other sections, whose defaults, such as the data folder, may be invalid on
    // this machine.
    let problems = problems.filter(|problem| problem.key.starts_with("uplink"));
    let reasons: Vec<String> = problems.map(|problem| problem.message).collect();
    (!reasons.is_empty()).then(|| reasons.join("\n"))
}
