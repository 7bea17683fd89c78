//! Evaluates whether central would accept and retain the records of one topic. This module does no
//! I/O.

use kafka_wire::protocol::ErrorCode;
use uplink::{
    Label,
    check::{Outcome, Step},
};

use super::CheckedTopic;
use crate::{
    config::CentralConfig,
    describe::{AGE_LIMITS, CentralTopic, Grants, Operation},
    forwarder::types::{Accepts, CreateAnswer},
};

/// The rights that the gateway uses on a topic that exists.
const RIGHTS: [Operation; 3] = [
    Operation::Write,
    Operation::Read,
    Operation::DescribeConfigs,
];

/// What the gateway uses a topic for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Forwarded,
    Commands,
    Status,
    /// The referee's topic, with the outcome to report if it is unusable.
    Referee(Outcome),
}

impl Role {
    fn rights(self) -> &'static [Operation] {
        match self {
            Self::Forwarded => &RIGHTS,
            Self::Commands => &[Operation::Read],
            Self::Status => &[Operation::Write],
            Self::Referee(_) => &[Operation::Write, Operation::Read],
        }
    }
}

/// The check of one topic. It produces a summary step and one step for each problem.
pub(super) struct TopicCheck<'a> {
    config: &'a CentralConfig,
    label: &'a Label,
    grants: &'a Grants,
    local: &'a CheckedTopic,
    /// The topic's name at central.
    name: &'a str,
    pub role: Role,
    pub steps: Vec<Step>,
    /// Whether central would reject even new records.
    pub is_blocked: bool,
    pub lacks_read: bool,
}

impl<'a> TopicCheck<'a> {
    pub fn new(
        config: &'a CentralConfig,
        label: &'a Label,
        grants: &'a Grants,
        local: &'a CheckedTopic,
        name: &'a str,
    ) -> Self {
        Self {
            config,
            label,
            grants,
            local,
            name,
            role: Role::Forwarded,
            steps: Vec::new(),
            is_blocked: false,
            lacks_read: false,
        }
    }

    pub fn judge(&mut self, central: &CentralTopic, creation: Option<&CreateAnswer>) {
        match central.error() {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => self.report_unauthorized(),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                self.report_missing(creation);
                self.rights(central);
            }
            code if code.is_error() => {
                let fix = "look at the brokers and their logs, and check again";
                self.add(Outcome::Failed, &format!("central answers {code}"), &[fix]);
            }
            _ => {
                self.add(Outcome::Ok, &summary(central), &[]);
                self.partitions(central);
                self.replicas(central);
                self.rights(central);
            }
        }
        self.is_blocked = self.steps.iter().any(|it| it.outcome == Outcome::Failed);
        if self.role == Role::Forwarded {
            self.check_size_limit(central);
            self.check_age_limit(central);
            self.retention(central);
        } else {
            self.check_internal_topic(central);
        }
    }

    fn add(&mut self, outcome: Outcome, detail: &str, fixes: &[&str]) {
        let name = self.name;
        let role_step = |role, severity_max| {
            Step::new(outcome.min(severity_max), role, format!("{name}: {detail}"))
        };
        let step = match self.role {
            Role::Commands => role_step("commands", Outcome::Failed),
            Role::Status => role_step("status records", Outcome::Warning),
            Role::Referee(severity_max) => role_step("referee", severity_max),
            _ if name == self.local.name => Step::new(outcome, format!("topic {name}"), detail),
            _ => Step::new(
                outcome,
                format!("topic {} as {name}", self.local.name),
                detail,
            ),
        };
        self.steps.push(fixes.iter().copied().fold(step, Step::fix));
    }

    /// Reports missing rights. Without Describe, central does not even say whether the topic
    /// exists.
    fn report_unauthorized(&mut self) {
        let mut operations = vec![Operation::Describe];
        operations.extend(self.role.rights());
        operations.extend(self.config.create_topics.then_some(Operation::Create));
        let fix = self.grants.on_topic(self.name, &operations);
        self.add(Outcome::Failed, "the user has no right to it", &[&fix]);
    }

    fn report_missing(&mut self, creation: Option<&CreateAnswer>) {
        let partitions = self.local.partitions;
        let mut create = self.topic_command("create", partitions);
        let flag = if self.grants.is_edge_broker {
            ""
        } else {
            " --config"
        };
        let policy = self.local.config.cleanup_policy;
        if policy.compacts() {
            create = format!("{create}{flag} cleanup.policy={policy}");
        }
        if self.role == Role::Status {
            create = format!("{create}{flag} message.timestamp.type=LogAppendTime");
        }
        let Some(answer) = creation else {
            let why = match self.config.create_topics {
                true => "it offers no CreateTopics".to_owned(),
                false => format!("{} is false", self.label.key("create_topics")),
            };
            let detail = format!("central does not have it, and {why}");
            return self.add(Outcome::Failed, &detail, &[&create]);
        };
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS => {
                let detail = format!(
                    "not there yet; will be created with {}",
                    format_partitions(partitions)
                );
                self.add(Outcome::Ok, &detail, &[]);
            }
            ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                let grant = self.grants.on_topic(self.name, &[Operation::Create]);
                let detail = "central does not have it, and the user lacks Create";
                self.add(Outcome::Failed, detail, &[&grant, &format!("or: {create}")]);
            }
            code => {
                let error_text = answer.error_message.as_ref();
                let error_text = error_text
                    .map(|text| format!(": {text}"))
                    .unwrap_or_default();
                let detail = format!("central does not have it, and refuses to create it: {code}");
                self.add(Outcome::Failed, &(detail + &error_text), &[&create]);
            }
        }
    }

    fn partitions(&mut self, central: &CentralTopic) {
        let (local, remote) = (self.local.partitions, central.partitions.len() as u32);
        if remote < local {
            let detail = format!(
                "central has {}, and {local} are needed",
                format_partitions(remote)
            );
            self.add(
                Outcome::Failed,
                &detail,
                &[&self.topic_command("alter", local)],
            );
        }
        match self.role {
            _ if remote <= local => {}
            Role::Forwarded => {
                let detail = format!(
                    "central has {remote} partitions, and this site writes only to the first {}",
                    format_partitions(local)
                );
                let fix = format!(
                    "to use all: edge-broker topic set {} partitions={remote}",
                    self.local.name
                );
                self.add(Outcome::Warning, &detail, &[&fix]);
            }
            Role::Commands | Role::Status => {
                let detail = format!("central has {remote} partitions, and it must have one");
                let fix = "create it again with one partition, or name another topic";
                self.add(Outcome::Failed, &detail, &[fix]);
            }
            Role::Referee(_) => {}
        }
    }

    fn replicas(&mut self, central: &CentralTopic) {
        let replicas = central.replicas as i64;
        let configured = central.number("min.insync.replicas").unwrap_or(1);
        let in_sync_min = configured.min(replicas);
        if (1..configured).contains(&replicas) {
            let (outcome, effect) = match self.grants.is_before_3_7 {
                true => (Outcome::Failed, "Kafka before 3.7 then takes no record"),
                false => (Outcome::Warning, "central acknowledges with fewer copies"),
            };
            let detail = format!(
                "min.insync.replicas is {configured}, and the replication factor {replicas}: \
                 {effect}"
            );
            let fix = self.setting_command("min.insync.replicas", replicas);
            self.add(outcome, &detail, &[&fix]);
        }
        let used = central.partitions.range(..self.local.partitions as i32);
        let mut stuck = used.filter(|(_, it)| it.0 < 0 || (it.1 as i64) < in_sync_min);
        if let Some((index, (leader, in_sync))) = stuck.next() {
            let detail = match leader {
                ..0 => format!("partition {index} has no leader"),
                _ => format!("partition {index} has {in_sync} of {in_sync_min} replicas in sync"),
            };
            let fix = "start the brokers that are missing, or lower min.insync.replicas there";
            self.add(Outcome::Failed, &detail, &[fix]);
        }
    }

    fn rights(&mut self, central: &CentralTopic) {
        if central.operations.is_none() {
            let detail = "central does not tell the user's rights, so Write and Read are unchecked";
            return self.add(Outcome::Warning, detail, &[]);
        }
        let lacks = |right: &Operation| central.allows(*right) == Some(false);
        let lacking: Vec<_> = self.role.rights().iter().copied().filter(lacks).collect();
        self.lacks_read = lacking.contains(&Operation::Read);
        let (outcome, effect) = match (lacking.first(), self.role) {
            (None, _) => return,
            (_, Role::Commands) => (Outcome::Failed, "no command can arrive"),
            (_, Role::Status) => (Outcome::Failed, "edge-broker fleet will not see this site"),
            (_, Role::Referee(_)) => (Outcome::Failed, "a pair of gateways cannot fail over"),
            (Some(Operation::Write), _) => (Outcome::Failed, "nothing can be forwarded"),
            (Some(Operation::Read), _) => {
                (Outcome::Warning, "nothing can be read back or verified")
            }
            _ => (Outcome::Warning, "size limit and retention are unknown"),
        };
        let names: Vec<_> = lacking.iter().map(|it| format!("{it:?}")).collect();
        let detail = format!("the user lacks {}: {effect}", names.join(", "));
        self.add(
            outcome,
            &detail,
            &[&self.grants.on_topic(self.name, &lacking)],
        );
    }

    fn check_size_limit(&mut self, central: &CentralTopic) {
        let Some(central_max) = central.number("max.message.bytes") else {
            return;
        };
        let local = self.local;
        let grown_max = i64::from(local.grown_limit);
        if central_max >= grown_max {
            return;
        }
        // Most topics never get a large message, so `doctor` must not warn of Kafka's default.
        let outcome = match central_max < i64::from(local.config.max_message_bytes) {
            true => Outcome::Warning,
            false => Outcome::Ok,
        };
        let detail =
            format!("central rejects messages over {central_max} bytes; {grown_max} can pass here");
        let needed = Accepts::of(&local.config, local.grown_limit, self.config.source_headers);
        let fix = self.setting_command("max.message.bytes", needed.grown_bytes);
        self.add(outcome, &detail, &[&fix]);
    }

    /// Checks central's limits on the age of records. Records keep their timestamps while they
    /// wait, so they are old after an outage.
    fn check_age_limit(&mut self, central: &CentralTopic) {
        let retention_ms = self.local.config.retention_ms;
        let wait_ms_max = if retention_ms < 0 {
            i64::MAX
        } else {
            retention_ms
        };
        for key in AGE_LIMITS {
            let limit = central.number(key).filter(|ms| *ms < wait_ms_max);
            if let Some(ms) = limit.filter(|_| central.restamps() != Some(true)) {
                let detail = format!(
                    "central rejects messages that are older than {}, as after an outage ({key})",
                    duration(ms)
                );
                let fix = self.setting_command(key, i64::MAX);
                self.add(Outcome::Failed, &detail, &[&fix]);
            }
        }
    }

    fn check_internal_topic(&mut self, central: &CentralTopic) {
        if self.local.config.cleanup_policy.compacts() && central.has_policy("delete") == Some(true)
        {
            let fix = self.setting_command("cleanup.policy", "compact");
            self.add(
                Outcome::Failed,
                "central deletes its records by their age",
                &[&fix],
            );
        }
        if self.role == Role::Status && central.restamps() == Some(false) {
            let fix = self.setting_command("message.timestamp.type", "LogAppendTime");
            self.add(
                Outcome::Warning,
                "a gateway with a wrong clock will look silent",
                &[&fix],
            );
        }
    }

    fn retention(&mut self, central: &CentralTopic) {
        let local = &self.local.config;
        if central.has_policy("compact") == Some(true) && !local.cleanup_policy.compacts() {
            let detail = "central compacts it, and so keeps only the newest message of each key";
            let fix = self.setting_command("cleanup.policy", "delete");
            self.add(Outcome::Warning, detail, &[&fix]);
        }
        // Central's retention then begins when a message arrives, however long it has waited.
        if central.restamps() == Some(true) {
            let detail = "it has LogAppendTime, so a message that has waited gets the time of its \
                          arrival, and its own time is lost";
            return self.add(Outcome::Ok, detail, &[]);
        }
        let local_ms = local.retention_ms;
        let central_ms = central.number("retention.ms");
        let central_ms = central_ms.filter(|_| central.has_policy("delete") == Some(true));
        if let Some(central_ms) = central_ms
            .filter(|central_ms| *central_ms >= 0 && (local_ms < 0 || *central_ms < local_ms))
        {
            let detail = format!(
                "messages may wait here for longer than the {} that central keeps them",
                duration(central_ms)
            );
            let fix = self.setting_command("retention.ms", local_ms);
            self.add(Outcome::Warning, &detail, &[&fix]);
        }
    }

    /// The command that creates the topic at central, or alters its partitions.
    fn topic_command(&self, action: &str, partitions: u32) -> String {
        let (name, address) = (self.name, settings::shell_word(&self.grants.address));
        match self.grants.is_edge_broker && action == "create" {
            true => format!("edge-broker topic create {name} --partitions {partitions}"),
            false => format!(
                "kafka-topics.sh --bootstrap-server {address} --{action} --topic {name} \
                 --partitions {partitions}"
            ),
        }
    }

    /// The command that changes a setting of the topic at central.
    fn setting_command(&self, key: &str, value: impl std::fmt::Display) -> String {
        let (name, address) = (self.name, settings::shell_word(&self.grants.address));
        match self.grants.is_edge_broker {
            true => format!("edge-broker topic set {name} {key}={value}"),
            false => format!(
                "kafka-configs.sh --bootstrap-server {address} --alter --topic {name} \
                 --add-config {key}={value}"
            ),
        }
    }
}

/// Summarises the partitions, size limit, retention and rights, as far as central reports them.
fn summary(central: &CentralTopic) -> String {
    let mut parts = vec![format_partitions(central.partitions.len() as u32)];
    let bytes_max = central.number("max.message.bytes");
    parts.extend(bytes_max.map(|bytes| format!("up to {bytes} bytes")));
    parts.extend(central.number("retention.ms").map(|ms| match ms {
        _ if central.has_policy("delete") == Some(false) => "compacted".to_owned(),
        ..0 => "kept for ever".to_owned(),
        _ => format!("kept {}", duration(ms)),
    }));
    let allowed = RIGHTS
        .iter()
        .filter(|it| central.allows(**it) == Some(true));
    let allowed: Vec<_> = allowed.map(|right| format!("{right:?}")).collect();
    parts.extend((!allowed.is_empty()).then(|| format!("rights {}", allowed.join(" "))));
    parts.join(", ")
}

fn format_partitions(partitions: u32) -> String {
    format!(
        "{partitions} partition{}",
        if partitions == 1 { "" } else { "s" }
    )
}

/// Formats a duration in the largest unit that divides it evenly.
fn duration(ms: i64) -> String {
    let units = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "min"),
        (1000, "s"),
    ];
    let unit = units.into_iter().find(|(size, _)| ms % size == 0);
    let (size, unit) = unit.unwrap_or((1, "ms"));
    format!("{} {unit}", ms / size)
}

#[cfg(test)]
mod tests;
