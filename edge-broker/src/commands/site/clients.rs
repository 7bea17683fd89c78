//! Tells what `site join` means for clients: their logins before it, and their TLS after it.

use admin::api::{JoinSite, JoinWarning, path};
use admin::client::Gateway;
use admin::report::Report;
use door::escape;
use host::failure::Failure;

use crate::cli::{Common, JoinArgs};
use crate::commands::confirm::{confirm, has_terminal};
use crate::commands::tell;
use crate::examination::absolute;
use crate::import::shell_word;

/// Warns of the logins that the join changes. Returns false if a person declines it.
pub fn confirm_join(gateway: &Gateway, order: &JoinSite, args: &JoinArgs) -> Result<bool, Failure> {
    let warnings: Vec<JoinWarning> = match gateway.ask(path::PREVIEW_JOIN, order) {
        // An older gateway refuses the path by its name.
        Err(failure) if failure.message.ends_with(path::PREVIEW_JOIN) => vec![JoinWarning {
            text: "the running gateway is older than this command, and cannot check logins".into(),
            fix: "restart it first, so that the join protects the site's users".into(),
        }],
        answer => answer?,
    };
    for JoinWarning { text, fix } in &warnings {
        tell(&format!("warning: {}\n  {}\n", escape(text), escape(fix)));
    }
    let asks = !warnings.is_empty() && has_terminal() && !args.yes && !args.common.json;
    Ok(!asks || confirm("join anyway?")?)
}

/// Gives the steps to a common authority, if this gateway has one and serves clients over TLS.
pub fn advise_on_tls(report: &Report, common: &Common) {
    let Ok(folder) = common.data_folder().map(|data| absolute(&data.join("tls"))) else {
        return;
    };
    if report.certificates.is_empty() || !folder.join("ca.key").exists() {
        return;
    }
    let folder = shell_word(&folder);
    tell(&format!(
        "note: the join has changed no certificate. A TLS client can move between gateways only if
they share one authority, and their certificates name the address that it uses. If they do not:
  1. Copy ca.crt and ca.key from the inviting gateway into {folder}.
     Clients that trust this gateway's present ca.crt then need the copied one.
  2. On every gateway, with that address: edge-broker certificate --name ADDRESS
"
    ));
}
