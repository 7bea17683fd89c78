//! Topic operations: checked here, done by a control entry, answered when that is committed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use edge_log::{TopicId, TopicPartition};

use super::asking::Asker;
use super::{PendingControl, SiteCore, SiteOp};
use crate::model::{
    Applied, CleanupPolicy, Control, LETTERS, Level, LossCause, Refused, State, Topic, TopicConfig,
    TopicError, TopicTable, check_partitions, check_topic_name, is_internal, names_collide,
};

/// The table that doors see.
pub(super) fn table(state: &State) -> TopicTable {
    let topics = state.topics.iter().map(|(&id, topic)| {
        Arc::new(Topic {
            id,
            name: Arc::from(topic.name.as_str()),
            partitions: topic.partitions.len() as u32,
            config: topic.config.clone(),
        })
    });
    let by_id: HashMap<_, _> = topics.map(|topic| (topic.id, topic)).collect();
    let by_name = by_id
        .values()
        .map(|topic| (topic.name.clone(), topic.clone()))
        .collect();
    TopicTable { by_name, by_id }
}

/// Settings of the gateway's own topics: state kept as records stays until it is replaced.
fn internal_config(name: &str, defaults: &TopicConfig) -> TopicConfig {
    let mut config = TopicConfig {
        forward: false,
        ..defaults.clone()
    };
    if name != LETTERS {
        config.cleanup_policy = CleanupPolicy::Compact;
        config.retention_ms = -1;
        config.retention_bytes = -1;
    }
    config
}

/// Draws topic ids: random ones of 122 bits, because nobody remembers those of deleted topics.
pub(super) struct Ids {
    high: fastrand::Rng,
    low: fastrand::Rng,
}

impl Ids {
    /// A generator knows 64 bits, so each half of an id has its own half of the seed.
    pub(super) fn new(seed: u128) -> Ids {
        Ids {
            high: fastrand::Rng::with_seed((seed >> 64) as u64),
            low: fastrand::Rng::with_seed(seed as u64),
        }
    }

    fn draw(&mut self) -> TopicId {
        let bits = u128::from(self.high.u64(..)) << 64 | u128::from(self.low.u64(..));
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
    }
}

impl<T> SiteCore<T> {
    /// Carries an operation out, or leaves it to the leader.
    pub(super) fn operate(&mut self, asker: Asker<T>, op: SiteOp) {
        match self.topic_op(op) {
            Ok(Planned::Done(topic)) => self.answer(asker, Ok(topic)),
            Ok(Planned::Control(control)) => {
                let given = control.settings_given().map(PendingControl::silent);
                let waiters = vec![asker];
                self.controls.push_back(PendingControl { control, waiters });
                self.controls.extend(given);
            }
            Ok(Planned::Join(id)) => self.join(asker, id),
            Err(TopicError::Refused(Refused::NoLeader)) => self.ask_again(asker),
            Err(error) => self.answer(asker, Err(error)),
        }
    }

    fn topic_op(&mut self, op: SiteOp) -> Result<Planned, TopicError> {
        if let SiteOp::Ensure { name, .. } = &op {
            if let Some(topic) = self.table.get(name) {
                return Ok(Planned::Done(Some(topic.clone())));
            }
            if let Some(&(id, _)) = self.creating.get(name) {
                return Ok(Planned::Join(id));
            }
        }
        if self.stopping {
            return Err(Refused::Stopping.into());
        }
        if self.halted.is_some() || self.disk.read_only {
            return Err(Refused::ReadOnly.into());
        }
        if !self.leads && !self.is_alone() {
            return Err(Refused::NoLeader.into());
        }
        match op {
            SiteOp::Ensure { name, settings } => {
                self.check_auto_create(&name)?;
                self.create(name, None, &settings)
            }
            SiteOp::Create {
                name,
                partitions,
                settings,
            } => self.create(name, partitions, &settings),
            SiteOp::Alter {
                name,
                partitions,
                settings,
            } => self.alter(&name, partitions, |config, _| config.set_all(&settings)),
            SiteOp::Configure { name, settings } => self.alter(&name, None, |config, defaults| {
                config.change_all(&settings, defaults)
            }),
            SiteOp::Delete { name } => self.delete(&name),
            SiteOp::Trim { tp, start } => self.trim(tp, start),
            SiteOp::Found {
                site_id,
                name,
                member,
            } => Ok(self.found(site_id, name, member)),
            SiteOp::Join { id, member } => self.let_join(id, member),
            SiteOp::Leave { name } => self.let_leave(&name),
            SiteOp::Seen { tp, next_offset } => Ok(Planned::Control(Control::Forwarded {
                progress: vec![(tp, next_offset)],
            })),
        }
    }

    pub(super) fn check_auto_create(&self, name: &str) -> Result<(), TopicError> {
        match self.config.site.auto_create || is_internal(name) {
            true => Ok(()),
            false => Err(TopicError::Unknown(name.to_owned())),
        }
    }

    fn create(
        &mut self,
        name: String,
        partitions: Option<u32>,
        settings: &BTreeMap<String, String>,
    ) -> Result<Planned, TopicError> {
        if self.table.get(&name).is_some() || self.creating.contains_key(&name) {
            return Err(TopicError::Exists(name));
        }
        let topic = self.plan_topic(&name, partitions, settings)?;
        let coming = (topic.id, topic.config.forward);
        self.creating.insert(name.clone(), coming);
        Ok(Planned::Control(Control::TopicCreated {
            id: topic.id,
            name,
            partitions: topic.partitions,
            config: topic.config,
        }))
    }

    /// A new topic as it would be created, or the reason why it cannot be.
    pub(super) fn plan_topic(
        &mut self,
        name: &str,
        partitions: Option<u32>,
        settings: &BTreeMap<String, String>,
    ) -> Result<Topic, TopicError> {
        check_topic_name(name)?;
        let (site, internal) = (&self.config.site, is_internal(name));
        let ordinary = self.table.iter().filter(|topic| !topic.is_internal());
        let coming = self.creating.keys().filter(|name| !is_internal(name));
        let count_max = site.topics_count_max;
        if !internal && ordinary.count() + coming.count() >= count_max {
            return Err(TopicError::TooMany { count_max });
        }
        let default = if internal { 1 } else { site.partitions_default };
        let partitions = partitions.unwrap_or(default);
        check_partitions(partitions, 1)?;
        let mut config = match internal {
            true => internal_config(name, &site.topic_defaults),
            false => site.topic_defaults.clone(),
        };
        config.set_all(settings)?;
        self.check_level_of(&config)?;
        self.check_collision(name, &config)?;
        Ok(Topic {
            id: self.ids.draw(),
            name: name.into(),
            partitions,
            config,
        })
    }

    /// Refuses a topic that central could not have beside another one, there or on its way. What
    /// stays here may have any name.
    fn check_collision(&self, name: &str, config: &TopicConfig) -> Result<(), TopicError> {
        let there = self.table.iter().filter(|topic| topic.config.forward);
        let coming = self.creating.iter().filter(|(_, (_, forward))| *forward);
        let names = there.map(|topic| &*topic.name);
        let mut names = names.chain(coming.map(|(name, _)| name.as_str()));
        let found = names.find(|other| config.forward && names_collide(name, other));
        found.map_or(Ok(()), |other| {
            Err(TopicError::Collides {
                name: name.to_owned(),
                other: other.to_owned(),
            })
        })
    }

    /// Refuses a setting that another gateway of the site could not keep.
    fn check_level_of(&self, config: &TopicConfig) -> Result<(), TopicError> {
        let is_known = match self.has_peers() {
            true => self.state.level >= Level::SIXTH,
            false => self.config.site.level >= Level::SIXTH,
        };
        match config.given_as_text().filter(|_| !is_known) {
            None => Ok(()),
            Some((name, value)) => Err(TopicError::InvalidSetting {
                name: name.clone(),
                value: value.clone(),
                allowed: "left out until all gateways of the site are updated".to_owned(),
            }),
        }
    }

    /// `change` gets the settings of the topic, and the defaults.
    fn alter(
        &mut self,
        name: &str,
        partitions: Option<u32>,
        change: impl FnOnce(&mut TopicConfig, &TopicConfig) -> Result<(), TopicError>,
    ) -> Result<Planned, TopicError> {
        let topic = self.existing(name)?;
        let altered = self.altered.get(&topic.id).cloned();
        let (least, mut config) = altered.unwrap_or((topic.partitions, topic.config.clone()));
        let partitions = partitions.unwrap_or(least);
        check_partitions(partitions, least)?;
        change(&mut config, &self.config.site.topic_defaults)?;
        self.check_level_of(&config)?;
        if !topic.config.forward {
            self.check_collision(name, &config)?;
        }
        self.altered.insert(topic.id, (partitions, config.clone()));
        Ok(Planned::Control(Control::TopicAltered {
            id: topic.id,
            partitions,
            config,
        }))
    }

    fn delete(&mut self, name: &str) -> Result<Planned, TopicError> {
        let topic = self.existing(name)?;
        // From here on no frame may hold its records, or they would apply to nothing.
        self.deleting.push(topic.id);
        let awaited = self.config.site.forwarding && topic.config.forward;
        let missed = name == LETTERS || awaited;
        let loss = missed.then_some(LossCause::TopicDeleted);
        Ok(Planned::Control(Control::TopicDeleted {
            id: topic.id,
            loss,
        }))
    }

    fn trim(&mut self, tp: TopicPartition, start: i64) -> Result<Planned, TopicError> {
        if self.state.partition(tp).is_none() {
            return Err(TopicError::Unknown(tp.topic.to_string()));
        }
        let topic = self.table.by_id(tp.topic);
        let awaited = self.config.site.forwarding && topic.is_some_and(|one| one.config.forward);
        let control = Control::StartsMoved {
            starts: vec![(tp, start)],
            loss: awaited.then_some(LossCause::TopicDeleted),
        };
        Ok(Planned::Control(control))
    }

    fn existing(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        match self.table.get(name) {
            Some(topic) if !self.deleting.contains(&topic.id) => Ok(topic.clone()),
            _ => Err(TopicError::Unknown(name.to_owned())),
        }
    }

    /// The outcome of an operation whose control entry is applied.
    pub(super) fn outcome_of(
        &self,
        id: TopicId,
        applied: &Applied,
    ) -> Result<Option<Arc<Topic>>, TopicError> {
        let ignored = applied.not_created.iter().find(|(other, _)| *other == id);
        match ignored {
            None => Ok(self.table.by_id(id).cloned()),
            Some((_, name)) if self.table.get(name).is_some() => {
                Err(TopicError::Exists(name.clone()))
            }
            Some((_, name)) => Err(TopicError::IdTaken(name.clone())),
        }
    }

    /// Waits for a creation that is under way already.
    fn join(&mut self, asker: Asker<T>, id: TopicId) {
        let creates = |c: &&mut PendingControl<T>| match c.control {
            Control::TopicCreated { id: other, .. } => other == id,
            _ => false,
        };
        if let Some(pending) = self.controls.iter_mut().find(creates) {
            return pending.waiters.push(asker);
        }
        let proposed = |frame: &&mut super::Inflight<T>| frame.topics.iter().any(|t| t.1 == id);
        match self.inflight.values_mut().find(proposed) {
            Some(frame) => frame.topics.push((asker, id)),
            None => self.ask_again(asker),
        }
    }
}

pub(super) enum Planned {
    Done(Option<Arc<Topic>>),
    Control(Control),
    Join(TopicId),
}
