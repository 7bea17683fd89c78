//! Decides when routes, `central.include` and `central.exclude` are applied to existing topics.
//!
//! Topics are shared by the whole site, but each gateway has its own file, which the operator may
//! have forgotten to update.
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

/// Applies the forwarding rules after a reload or a start, and again whenever the site's files come
/// to agree. `before` is the previous configuration, or the current one at a start. The MQTT door
/// has already applied the routes.
pub fn follow(app: Arc<App>, before: &Config) -> Task<()> {
    let rules = rules_of(&app, before).filter(|_| has_peers(&app));
    let changes = app.kafka.apply_forward_rules(rules.map(|it| it.1));
    background::spawn(async move {
        changes.await;
        apply_when_agreed(&app).await;
    })
}

/// Reverts the topic changes of a trial. After a restart in a site, they would otherwise remain
/// until all files agree.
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
        let _routes = background::spawn(app.bridge.apply_routes(None));
        let _rules = app.kafka.apply_forward_rules(None);
        until(false).await;
    }
}
