//! Decides which of the topics created by Kafka clients are forwarded to central. Forwarding is
//! opt-in for these topics.
//!
//! The first line that applies to a topic decides:
//!
//! ```text
//! its own edge.forward, or the forward of its route    that setting decides
//! central.exclude                                      stays here
//! a route leads to it, or central.include              goes to central
//! any other                                            stays here
//! ```
//! The result of the last three is stored with the topic as `edge.forward.default`, and updated
//! when the configuration changes. Topics created by a route or by `topic create` do not have that
//! setting, and are left alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use door::stands_for;
use edge_site::{FORWARD_DEFAULT, Refused, Site, TopicError};
use routes::Routes;

/// The configured forwarding rules.
#[derive(Clone)]
pub struct ForwardRules {
    include: Vec<String>,
    exclude: Vec<String>,
    routes: Arc<Routes>,
}

impl ForwardRules {
    /// The rules of `central.include`, `central.exclude` and the routes.
    pub fn new(include: &[String], exclude: &[String], routes: &Arc<Routes>) -> ForwardRules {
        ForwardRules {
            include: include.to_vec(),
            exclude: exclude.to_vec(),
            routes: routes.clone(),
        }
    }

    /// The initial settings of a topic that a Kafka client creates. The client's own settings
    /// override them.
    pub fn settings_for(&self, name: &str) -> BTreeMap<String, String> {
        let matches = |patterns: &[String]| patterns.iter().any(|p| stands_for(p, name.as_bytes()));
        let route_settings = self.routes.initial_settings(name);
        let forward =
            (route_settings.is_some() || matches(&self.include)) && !matches(&self.exclude);
        let mut settings = route_settings.unwrap_or_default();
        settings.insert(FORWARD_DEFAULT.to_owned(), forward.to_string());
        settings
    }

    /// Applies the rules to the existing topics, waiting for a leader if necessary. If `before` is
    /// given, topics for which the old and new rules agree are skipped.
    pub async fn apply(self, site: Site, before: Option<ForwardRules>) {
        for topic in site.topics().iter() {
            let mut settings = self.settings_for(&topic.name);
            settings.retain(|name, _| name == FORWARD_DEFAULT);
            let current = topic.config.given.get(FORWARD_DEFAULT);
            let wanted = settings.get(FORWARD_DEFAULT);
            let is_same = |it: &Self| it.settings_for(&topic.name).get(FORWARD_DEFAULT) == wanted;
            if current.is_none() || current == wanted || before.as_ref().is_some_and(is_same) {
                continue;
            }
            let mut altered = site.alter_topic(&topic.name, None, &settings).await;
            while matches!(altered, Err(TopicError::Refused(Refused::NoLeader))) {
                altered = site.alter_topic(&topic.name, None, &settings).await;
            }
            let name = &topic.name;
            match altered.map(|now| now.config.forward) {
                Ok(forward) if forward == topic.config.forward => {}
                Ok(true) => log::info!("topic {name} goes to central from now on"),
                Ok(false) => log::warn!(
                    "topic {name} is no longer forwarded, as central.include and central.exclude \
                     now say"
                ),
                Err(error) => log::warn!("topic {name} cannot follow central.include: {error}"),
            }
        }
    }
}
