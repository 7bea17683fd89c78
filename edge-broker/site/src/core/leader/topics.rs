//! Validates topic operations and turns them into control entries. An operation is answered when
//! its entry is committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_log::{TopicId, TopicPartition};

use super::cursors::forget_cursor;
use super::proposer::Proposer;
use super::{Leader, PendingControl};
use crate::core::rpc::TopicRequester;
use crate::core::{Consensus, Replica, SiteOp};
use crate::model::{
    Applied, CleanupPolicy, Control, LETTERS, LossCause, Settings, State, Topic, TopicConfig,
    TopicError, check_partitions, check_topic_name, is_internal, names_collide,
};

/// The next step of an operation.
pub enum Planned {
    Done(Option<Arc<Topic>>),
    Control(Control),
    /// The topic is being created already.
    Join(TopicId),
}

/// Changes of topics that are planned or proposed, and not applied yet.
#[derive(Default)]
pub struct PendingTopics {
    /// The topics being created, each with its id and whether it is forwarded.
    creating: BTreeMap<String, (TopicId, bool)>,
    pub(super) deleting: Vec<TopicId>,
    /// The partition count and settings of each topic that this leader has altered. The next change
    /// builds on these.
    altered: BTreeMap<TopicId, (u32, TopicConfig)>,
}

impl PendingTopics {
    pub fn creating(&self, name: &str) -> Option<TopicId> {
        self.creating.get(name).map(|(id, _)| *id)
    }

    pub fn deleting(&self) -> &[TopicId] {
        &self.deleting
    }

    pub(super) fn handle_applied(&mut self, applied: &Applied, state: &State) {
        if applied.topics_changed {
            let exists = |id: &TopicId| state.topics.contains_key(id);
            self.deleting.retain(exists);
            self.creating.retain(|_, (id, _)| !exists(id));
            self.altered.retain(|id, _| exists(id));
        }
        for (id, _) in &applied.not_created {
            self.creating.retain(|_, (other, _)| other != id);
        }
    }

    /// A new topic as it would be created, or the reason why it cannot be.
    pub fn plan(
        &self,
        name: &str,
        (partitions, settings): (Option<u32>, &Settings),
        ids: &mut TopicIds,
        replica: &Replica,
    ) -> Result<Topic, TopicError> {
        check_topic_name(name)?;
        let (site, internal) = (&replica.config.site, is_internal(name));
        let ordinary = replica.table.iter().filter(|topic| !topic.is_internal());
        let pending = self.creating.keys().filter(|name| !is_internal(name));
        let count_max = site.topics_count_max;
        if !internal && ordinary.count() + pending.count() >= count_max {
            return Err(TopicError::TooMany { count_max });
        }
        let partitions = partitions.unwrap_or(if internal { 1 } else { site.partitions_default });
        check_partitions(partitions, 1)?;
        let mut config = match internal {
            true => internal_config(name, &site.topic_defaults),
            false => site.topic_defaults.clone(),
        };
        config.set_all(settings)?;
        self.check_collision(name, &config, replica)?;
        Ok(Topic {
            id: ids.draw(),
            name: name.into(),
            partitions,
            config,
        })
    }

    /// Refuses a forwarded topic whose name would collide at central with another forwarded topic,
    /// existing or being created. A topic that is not forwarded may have any name.
    fn check_collision(
        &self,
        name: &str,
        config: &TopicConfig,
        replica: &Replica,
    ) -> Result<(), TopicError> {
        let existing = replica.table.iter().filter(|topic| topic.config.forward);
        let pending = self.creating.iter().filter(|(_, (_, forward))| *forward);
        let names = existing.map(|topic| &*topic.name);
        let mut names = names.chain(pending.map(|(name, _)| name.as_str()));
        let found = names.find(|other| config.forward && names_collide(name, other));
        found.map_or(Ok(()), |other| {
            Err(TopicError::Collides {
                name: name.to_owned(),
                other: other.to_owned(),
            })
        })
    }
}

impl<T> Leader<T> {
    /// Validates an operation against the state and all pending changes, and returns its next step.
    pub fn plan_operation(
        &mut self,
        op: SiteOp,
        ids: &mut TopicIds,
        replica: &Replica,
        consensus: &mut Consensus,
    ) -> Result<Planned, TopicError> {
        match op {
            SiteOp::Ensure { name, settings } => {
                replica.check_auto_create(&name)?;
                self.create(name, None, &settings, ids, replica)
            }
            SiteOp::Create {
                name,
                partitions,
                settings,
            } => self.create(name, partitions, &settings, ids, replica),
            SiteOp::Alter {
                name,
                partitions,
                settings,
            } => self.alter(&name, partitions, replica, |config, _| {
                config.set_all(&settings)
            }),
            SiteOp::Configure { name, settings } => {
                self.alter(&name, None, replica, |config, defaults| {
                    config.change_all(&settings, defaults)
                })
            }
            SiteOp::Delete { name } => self.delete(&name, replica),
            SiteOp::Trim { tp, start } => self.trim(tp, start, replica),
            SiteOp::Found {
                site_id,
                name,
                member,
            } => Ok(self.found(site_id, name, member, replica)),
            SiteOp::Join { id, member } => self.plan_join(id, member, replica, consensus),
            SiteOp::Leave { name } => self.plan_leave(&name, replica, consensus),
            SiteOp::ForgetCursor { name } => forget_cursor(name, replica),
            SiteOp::Seen { tp, next_offset } => Ok(Planned::Control(Control::Forwarded {
                progress: vec![(tp, next_offset)],
            })),
        }
    }

    /// Queues an operation's control entry, followed by the entry with its explicit settings if
    /// there are any.
    pub fn push_awaited(&mut self, control: Control, requester: TopicRequester<T>) {
        let (settings, waiters) = (control.settings_entry(), vec![requester]);
        self.controls.push_back(PendingControl { control, waiters });
        settings
            .into_iter()
            .for_each(|entry| self.push_control(entry));
    }

    /// Makes a requester wait for a topic creation in progress. Returns the requester if there is
    /// none.
    pub fn join_creation(
        &mut self,
        requester: TopicRequester<T>,
        id: TopicId,
        proposer: &mut Proposer<T>,
    ) -> Option<TopicRequester<T>> {
        let creates = |c: &&mut PendingControl<T>| match c.control {
            Control::TopicCreated { id: other, .. } => other == id,
            _ => false,
        };
        let Some(pending) = self.controls.iter_mut().find(creates) else {
            return proposer.join_frame(requester, id);
        };
        pending.waiters.push(requester);
        None
    }

    fn create(
        &mut self,
        name: String,
        partitions: Option<u32>,
        settings: &Settings,
        ids: &mut TopicIds,
        replica: &Replica,
    ) -> Result<Planned, TopicError> {
        if replica.table.get(&name).is_some() || self.topics.creating.contains_key(&name) {
            return Err(TopicError::Exists(name));
        }
        let topic = self
            .topics
            .plan(&name, (partitions, settings), ids, replica)?;
        let pending = (topic.id, topic.config.forward);
        self.topics.creating.insert(name.clone(), pending);
        Ok(Planned::Control(Control::TopicCreated {
            id: topic.id,
            name,
            partitions: topic.partitions,
            config: topic.config,
        }))
    }

    /// Alters a topic. `change` receives the topic's settings and the defaults.
    fn alter(
        &mut self,
        name: &str,
        partitions: Option<u32>,
        replica: &Replica,
        change: impl FnOnce(&mut TopicConfig, &TopicConfig) -> Result<(), TopicError>,
    ) -> Result<Planned, TopicError> {
        let topic = self.existing(name, replica)?;
        let altered = self.topics.altered.get(&topic.id).cloned();
        let (current, mut config) = altered.unwrap_or((topic.partitions, topic.config.clone()));
        let partitions = partitions.unwrap_or(current);
        check_partitions(partitions, current)?;
        change(&mut config, &replica.config.site.topic_defaults)?;
        if !topic.config.forward {
            self.topics.check_collision(name, &config, replica)?;
        }
        self.topics
            .altered
            .insert(topic.id, (partitions, config.clone()));
        Ok(Planned::Control(Control::TopicAltered {
            id: topic.id,
            partitions,
            config,
        }))
    }

    fn delete(&mut self, name: &str, replica: &Replica) -> Result<Planned, TopicError> {
        let topic = self.existing(name, replica)?;
        // From now on, no frame may contain the topic's records, because they would be applied
        // after its deletion.
        self.topics.deleting.push(topic.id);
        let counts_as_loss = name == LETTERS || replica.has_uplink(topic.partition(0));
        let loss = counts_as_loss.then_some(LossCause::TopicDeleted);
        Ok(Planned::Control(Control::TopicDeleted {
            id: topic.id,
            loss,
        }))
    }

    fn trim(
        &self,
        tp: TopicPartition,
        start: i64,
        replica: &Replica,
    ) -> Result<Planned, TopicError> {
        if replica.state.partition(tp).is_none() {
            return Err(TopicError::Unknown(tp.topic.to_string()));
        }
        let control = Control::StartsMoved {
            starts: vec![(tp, start)],
            loss: replica.has_uplink(tp).then_some(LossCause::TopicDeleted),
        };
        Ok(Planned::Control(control))
    }

    fn existing(&self, name: &str, replica: &Replica) -> Result<Arc<Topic>, TopicError> {
        match replica.table.get(name) {
            Some(topic) if !self.topics.deleting.contains(&topic.id) => Ok(topic.clone()),
            _ => Err(TopicError::Unknown(name.to_owned())),
        }
    }
}

/// Returns the settings of an internal topic. Except for dead letters, these topics hold state, so
/// they are compacted and never expire.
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

/// Generates topic ids with 122 random bits. They must be random, because the ids of deleted topics
/// are not remembered.
pub struct TopicIds {
    high: fastrand::Rng,
    low: fastrand::Rng,
}

impl TopicIds {
    /// A generator has only 64 bits of state, so each half of an id is drawn from its own half of
    /// the seed.
    pub fn new(seed: u128) -> TopicIds {
        TopicIds {
            high: fastrand::Rng::with_seed((seed >> 64) as u64),
            low: fastrand::Rng::with_seed(seed as u64),
        }
    }

    fn draw(&mut self) -> TopicId {
        let bits = u128::from(self.high.u64(..)) << 64 | u128::from(self.low.u64(..));
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
    }
}
