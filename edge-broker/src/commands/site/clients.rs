//! Warns about the effects of `site join` and `site remove` on clients.

use admin::api::{JoinSite, JoinWarning, path};
use admin::client::Gateway;
use admin::report::{Member, Report};
use base::escape;
use host::failure::Failure;
use host::table::counted;

use super::is_present;
use crate::cli::{Common, JoinArgs};
use crate::commands::confirm::{confirm, has_terminal};
use crate::commands::tell;
use crate::examination::absolute;
use crate::import::shell_word;

/// Warns about the logins and messages that the join would affect. Returns false if the user then
/// declines to join.
pub fn confirm_join(
    gateway: &Gateway,
    request: &JoinSite,
    args: &JoinArgs,
) -> Result<bool, Failure> {
    let warnings: Vec<JoinWarning> = gateway.ask(path::PREVIEW_JOIN, request)?;
    for JoinWarning { text, fix } in &warnings {
        warn(text, fix);
    }
    let should_prompt = !warnings.is_empty() && has_terminal() && !args.yes && !args.common.json;
    Ok(!should_prompt || confirm("join anyway?")?)
}

/// Warns if acknowledged messages could stay behind on a member that is removed. Returns false if
/// the user then declines to remove it.
///
/// Any member that runs may have the virtual address, and its devices may connect only now and
/// then. So the warning does not depend on the number of its clients.
pub fn confirm_removal(member: &Member, is_confirmed: bool) -> Result<bool, Failure> {
    let name = &member.name;
    if member.spools {
        warn(
            &format!("{name} has acknowledged messages in its spool that the site's log lacks"),
            &format!("let {name} run until edge-broker site status says only that it follows"),
        );
    } else if is_present(member) {
        let clients = match member.mqtt_clients {
            Some(count @ 1..) => format!(" with {}", counted(count, "MQTT client")),
            _ => String::new(),
        };
        let text = format!(
            "{name} still runs{clients}, and may have the virtual address; messages that it \
             acknowledges after its removal stay on its disk until you invite it again"
        );
        let fix = format!("stop it first; on {name}: sudo systemctl disable --now edge-broker");
        warn(&text, &fix);
    } else {
        return Ok(true);
    }
    Ok(is_confirmed || !has_terminal() || confirm("remove it anyway?")?)
}

fn warn(text: &str, fix: &str) {
    tell(&format!("warning: {}\n  {}\n", escape(text), escape(fix)));
}

/// Explains how to share one CA between the gateways, if this gateway has its own CA and serves
/// clients over TLS.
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
