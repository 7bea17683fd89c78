//! The routes of a running gateway, and those that reloads have replaced.
//!
//! Readers of the log lag behind the writers. They therefore see records that were routed by
//! earlier routes, and records of Kafka clients to which earlier routes gave an MQTT topic.
//!
//! A record of a Kafka client that gets its MQTT topic from a route keeps that topic for waiting
//! subscribers across 16 changes of the routes, but not across a restart. The MQTT bridge always
//! uses the present routes for such records.

use std::sync::Arc;

use bytes::Bytes;

use crate::Routes;

/// How many earlier sets of routes are remembered.
const FORMER_MAX: usize = 16;

/// A function that returns the current routes, for readers that outlive a reload.
pub type RoutesNow = Arc<dyn Fn() -> Arc<Routes> + Send + Sync>;

/// The present routes and the earlier ones.
#[derive(Clone)]
pub struct RouteHistory {
    present: Arc<Routes>,
    /// The earlier routes, oldest first, each with the last frame to which they applied.
    former: Vec<(u64, Arc<Routes>)>,
    /// Whether old routes were dropped from `former`.
    has_forgotten: bool,
}

impl RouteHistory {
    /// Creates a history without earlier routes.
    pub fn new(present: Arc<Routes>) -> RouteHistory {
        RouteHistory {
            present,
            former: Vec::new(),
            has_forgotten: false,
        }
    }

    /// Returns a new history in which `routes` apply after `last_frame`.
    pub fn followed_by(&self, routes: Arc<Routes>, last_frame: u64) -> RouteHistory {
        let mut next = self.clone();
        let replaced = std::mem::replace(&mut next.present, routes);
        next.former.push((last_frame, replaced));
        if next.former.len() > FORMER_MAX {
            next.former.remove(0);
            next.has_forgotten = true;
        }
        next
    }

    /// The routes for new messages.
    pub fn present(&self) -> &Arc<Routes> {
        &self.present
    }

    /// The routes at the time of a frame, or the oldest ones that are known.
    pub fn at(&self, frame: u64) -> &Arc<Routes> {
        let former = self.former.iter().find(|(last, _)| frame <= *last);
        former.map_or(&self.present, |(_, routes)| routes)
    }

    /// The filters that lead to a topic, or once did. `None` means that anything may be in it.
    pub fn filters_of(&self, topic: &str) -> Option<Vec<Bytes>> {
        let mut filters = self.present.filters_of(topic)?;
        for (_, routes) in &self.former {
            filters.extend(routes.filters_of(topic)?);
        }
        (!self.has_forgotten).then_some(filters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RouteConfig;

    fn to(topic: &str) -> Arc<Routes> {
        let route = RouteConfig {
            filter: "a/#".into(),
            topic: topic.into(),
            ..RouteConfig::default()
        };
        Arc::new(Routes::compile("", &[route]).unwrap())
    }

    #[test]
    fn earlier_routes_count_for_earlier_frames_until_they_are_forgotten() {
        let mut history = RouteHistory::new(to("old")).followed_by(to("new"), 7);
        assert!(history.at(7).fixed_topics().contains("old"));
        assert!(history.at(8).fixed_topics().contains("new"));
        assert_eq!(history.filters_of("old").unwrap(), ["a/#"]);
        assert!(history.filters_of("other").unwrap().is_empty());
        for frame in 8..8 + FORMER_MAX as u64 {
            history = history.followed_by(to("new"), frame);
        }
        assert_eq!(history.filters_of("old"), None);
    }
}
