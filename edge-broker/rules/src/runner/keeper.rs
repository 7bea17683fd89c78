//! Has the leader keep the values that `latest` can ask for.

use std::time::Duration;

use edge_site::Site;
use history::{Filter, History, Named};
use smol::future::FutureExt;
use uplink::leadership;

use crate::expr::Affixes;
use crate::{RuleConfig, Zone};

/// The delay after the log could not be read or written.
const RETRY: Duration = Duration::from_secs(30);

/// The topics of all calls of `latest`.
pub fn topics_of(configs: &[RuleConfig], (site_name, zone): (&str, &Zone)) -> Vec<Affixes> {
    let rules = (configs.iter()).filter_map(|it| it.compile_at(site_name, zone).ok());
    rules.flat_map(|rule| rule.needs.latest).collect()
}

pub async fn keep(history: History, topics: Vec<Affixes>) {
    let site: &Site = history.site();
    let in_full = Vec::from_iter(topics.iter().filter(|it| it.is_whole()).cloned());
    let named = Named {
        all: (!topics.is_empty()).then(|| filter_of(topics)),
        in_full: filter_of(in_full),
    };
    loop {
        leadership::gained(site).await;
        let lost = async {
            leadership::lost(site).await;
            Ok(())
        };
        match Box::pin(history.keep(named.clone())).or(lost).await {
            Ok(()) => leadership::lost(site).await,
            Err(why) => {
                log::debug!("the values of latest() are not kept for now: {why}");
                smol::Timer::after(RETRY).await;
            }
        }
    }
}

fn filter_of(topics: Vec<Affixes>) -> Filter {
    Filter::new(move |topic| topics.iter().any(|it| it.matches(topic)))
}
