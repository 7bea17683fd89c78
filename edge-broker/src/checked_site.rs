//! Describes the site and topics for which `uplink check` and `doctor` test an uplink.

use admin::api::{TopicInfo, path};
use admin::check::CheckedSite;
use admin::client::Gateway;
use admin::report::Report;
use cloud_sync::CheckedTopic;
use edge_site::{SiteConfig, TopicConfig};
use routes::Routes;

use crate::config::Config;

/// The site of the running gateway, or `None` if no gateway answers.
pub fn of_gateway(gateway: &Gateway) -> Option<CheckedSite> {
    let topics: Vec<TopicInfo> = gateway.ask(path::TOPICS, &()).ok()?;
    let report: Report = gateway.get(path::STATUS).ok()?;
    let topic = |info: TopicInfo| {
        let mut config = with_settings(TopicConfig::default(), info.settings);
        // The gateway lists the defaults, too, and a size limit that is the default can still grow.
        config.given.remove("max.message.bytes");
        CheckedTopic::new(&info.name, info.partitions.len() as u32, config)
    };
    Some(CheckedSite {
        name: Some(report.site),
        topics: topics.into_iter().map(topic).collect(),
        gateways: report.members.len(),
        has_central_referee: false,
    })
}

/// The site as it would be after its first start.
pub fn of_routes(config: &Config) -> CheckedSite {
    let site = SiteConfig::of(&config.storage, &config.topics, &config.memory);
    let mut topics = Vec::new();
    // Invalid routes were already rejected when the configuration was loaded.
    if let Ok(routes) = Routes::compile(&config.site.name, &config.routes) {
        for name in routes.fixed_topics() {
            let settings = with_settings(site.topic_defaults.clone(), routes.values_of(name));
            topics.push(CheckedTopic::new(name, site.partitions_default, settings));
        }
    }
    let name = Some(config.site.name.clone()).filter(|name| !name.is_empty());
    CheckedSite {
        name,
        topics,
        ..CheckedSite::default()
    }
}

/// Applies settings to a topic's configuration, ignoring any that only a newer gateway knows.
fn with_settings(
    mut config: TopicConfig,
    settings: impl IntoIterator<Item = (String, String)>,
) -> TopicConfig {
    for (name, value) in settings {
        let _ = config.set(&name, &value);
    }
    config
}
