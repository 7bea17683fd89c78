//! Decides when routes, `central.include` and `central.exclude` are applied to existing topics.
//!
//! Topics are shared by the whole site, but each gateway has its own file, which the operator may
//! have forgotten to update.
//!
//! | | a single gateway | a site |
//! |---|---|---|
//! | start | applies its file | changes nothing, and raises an alarm for an edit |
//! | reload | applies its file | applies what the reload has changed, and such an edit |
//! | all files agree | | the leader applies its file |

use std::sync::Arc;

use admin::App;
use base::{background, tick};
use smol::Task;

use super::edits::Edits;
use super::topic_keys::TopicKeys;
use crate::config::{Config, TOPIC_SECTIONS};

/// Applies the forwarding rules after a start, and again whenever the site's files come to agree.
pub fn start(app: Arc<App>, edits: Arc<Edits>, config: &Config) -> Task<()> {
    if has_peers(&app) {
        edits.set_waiting(edits.unapplied(&app.site, &TopicKeys::of(config)));
    }
    follow(app, edits, config, config, false)
}

/// The same after a reload from `old` to `new`, whose routes the MQTT door has already applied.
/// With `applies_edits`, the topics also get the earlier edits that they have not followed yet.
pub fn follow(
    app: Arc<App>,
    edits: Arc<Edits>,
    old: &Config,
    new: &Config,
    applies_edits: bool,
) -> Task<()> {
    let old = TopicKeys::of(old);
    let new = TopicKeys::of(new);
    let mut before = None;
    if has_peers(&app) {
        before = old.compile(&app.site.name()).map(|(_, rules)| rules);
    }
    let changes = app.kafka.apply_forward_rules(before);
    let mut before_edits = None;
    if applies_edits {
        edits.set_waiting(Vec::new());
        before_edits = edits.applied().filter(|applied| *applied != old);
    }
    background::spawn(async move {
        changes.await;
        if let Some(before) = before_edits {
            apply_changes_since(&app, &before).await;
        }
        smol::future::zip(
            record_when_applied(&app, &edits, new),
            apply_when_agreed(&app),
        )
        .await;
    })
}

/// Reverts the topic changes of a trial. After a restart in a site, they would otherwise remain
/// until all files agree.
pub async fn undo(app: &App, tried: &Config) {
    if has_peers(app) {
        apply_changes_since(app, &TopicKeys::of(tried)).await;
    }
}

/// Whether other gateways share the log.
pub fn has_peers(app: &App) -> bool {
    app.site.members().list.len() > 1
}

async fn apply_changes_since(app: &App, before: &TopicKeys) {
    if let Some((routes, rules)) = before.compile(&app.site.name()) {
        app.broker.apply_routes(Some(routes)).await;
        app.kafka.apply_forward_rules(Some(rules)).await;
    }
}

/// Stores the running keys once the topics have followed them, and ends the alarm.
async fn record_when_applied(app: &App, edits: &Edits, keys: TopicKeys) {
    // A gateway that has always been single applies its file at each start, and needs no record.
    while !has_peers(app) && edits.applied().is_none() {
        tick::next().await;
    }
    loop {
        let topics = edits.unapplied(&app.site, &keys);
        let is_applied = topics.is_empty();
        // The changes of a reload wait only for a leader, so they raise no alarm.
        if edits.is_waiting() {
            edits.set_waiting(topics);
        }
        if is_applied {
            return edits.set_applied(keys).await;
        }
        tick::next().await;
    }
}

/// Applies the file whenever it becomes true that this gateway leads and all gateways' files agree.
async fn apply_when_agreed(app: &App) {
    let until = |wanted: bool| async move {
        loop {
            tick::next().await;
            if wanted == (app.site.lead().is_here && app.all_agree_on(&TOPIC_SECTIONS)) {
                return;
            }
        }
    };
    if !has_peers(app) {
        until(false).await;
    }
    loop {
        until(true).await;
        // Dropping the tasks cancels them if they are still waiting for a leader when the agreement
        // ends.
        let _routes = background::spawn(app.broker.apply_routes(None));
        let _rules = app.kafka.apply_forward_rules(None);
        until(false).await;
    }
}
