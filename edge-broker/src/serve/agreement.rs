//! Decides when routes, `central.include` and `central.exclude` change the topics that exist.
//!
//! Topics belong to the whole site, and a file to one gateway, which may have been forgotten.
//!
//! | | a single gateway | a site |
//! |---|---|---|
//! | start | applies its file | changes nothing |
//! | reload | applies its file | applies what the reload has changed |
//! | all files agree | | the leader applies its file |

use std::sync::Arc;

use admin::App;
use door::{background, tick};
use kafka_door::ForwardRules;
use routes::Routes;
use smol::Task;

use crate::config::{Config, TOPIC_SECTIONS};

/// Follows a reload from `before`, or a start with it. The MQTT door has done its own part.
pub fn follow(app: Arc<App>, before: &Config) -> Task<()> {
    let rules = rules_of(&app, before).filter(|_| has_peers(&app));
    let changes = app.kafka.apply_forward_rules(rules.map(|it| it.1));
    background::spawn(async move {
        changes.await;
        apply_when_agreed(&app).await;
    })
}

/// Takes back the changes of a trial, which a restart in a site would leave until the files agree.
pub async fn undo(app: &App, tried: &Config) {
    if let Some((routes, rules)) = rules_of(app, tried).filter(|_| has_peers(app)) {
        app.bridge.apply_routes(Some(routes)).await;
        app.kafka.apply_forward_rules(Some(rules)).await;
    }
}

/// Whether other gateways share the log.
pub fn has_peers(app: &App) -> bool {
    app.site.members().list.len() > 1
}

fn rules_of(app: &App, config: &Config) -> Option<(Arc<Routes>, ForwardRules)> {
    let routes = Arc::new(Routes::compile(&app.site.name(), &config.bridge.routes).ok()?);
    let rules = ForwardRules::new(&config.central.include, &config.central.exclude, &routes);
    Some((routes, rules))
}

/// Applies the file each time that this gateway comes to lead a site whose files agree.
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
        // The tasks end with the agreement, in case they still wait for a leader then.
        let _routes = background::spawn(app.bridge.apply_routes(None));
        let _rules = app.kafka.apply_forward_rules(None);
        until(false).await;
    }
}
