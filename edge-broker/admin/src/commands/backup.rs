//! Handles the `backup` command by streaming a backup to the client.

use std::path::PathBuf;

use ::backup::{BackupRequest, Origin};
use edge_site::SiteConfig;
use hyper::{Response, StatusCode};

use crate::App;
use crate::http::{Body, Refused, respond, streamed};

/// The configuration's source when there is no file.
const BUILT_IN: &str = "built-in defaults";

/// Returns a backup as a stream. It is produced as the client reads it, and stops if the client
/// disconnects.
pub fn backup(app: &App, request: BackupRequest) -> Result<Response<Body>, Refused> {
    let (mut configuration, source) = (request.configuration, &app.facts.config);
    configuration.path = (source != BUILT_IN).then(|| PathBuf::from(source));
    let origin = Origin {
        site: app.site.clone(),
        data: app.facts.data.clone(),
        settings: SiteConfig::clone(&app.site.current_config()),
        configuration,
    };
    let chunks = streamed(::backup::start(origin, request.order)?);
    Ok(respond(StatusCode::OK, "application/octet-stream", chunks))
}
