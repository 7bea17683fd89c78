//! Answers `backup` with the stream of a backup.

use std::path::PathBuf;

use ::backup::{BackupRequest, Origin};
use edge_site::SiteConfig;
use hyper::{Response, StatusCode};

use crate::App;
use crate::http::{Body, Refused, respond, streamed};

/// The source of a configuration without a file.
const BUILT_IN: &str = "built-in defaults";

/// Returns a backup as a stream, which is made while the command takes it, and ends with the
/// command.
pub fn backup(app: &App, ask: BackupRequest) -> Result<Response<Body>, Refused> {
    let (mut configuration, source) = (ask.configuration, &app.facts.config);
    configuration.path = (source != BUILT_IN).then(|| PathBuf::from(source));
    let origin = Origin {
        site: app.site.clone(),
        data: app.facts.data.clone(),
        settings: SiteConfig::clone(&app.site.current_config()),
        configuration,
    };
    let chunks = streamed(::backup::start(origin, ask.order)?);
    Ok(respond(StatusCode::OK, "application/octet-stream", chunks))
}
