//! `certificate` and `certificate client NAME`: certificates for a plant that has none.
//!
//! ```text
//!  authority (ca.crt, ca.key) ─signs─┬─▶ server.crt   shown by this gateway
//!                                    └─▶ press-7.crt  shown by a client
//! ```
//! The commands need no running gateway. `authority` creates the certificates, and `folder` writes
//! them. All output is valid TOML, so that it can go straight into a configuration.

mod authority;
mod folder;
mod keys;
mod listeners;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use admin::api::{ByName, Setting, path};
use door::accounts::Removal;
use host::failure::Failure;
use serde::Serialize;

use self::authority::Authority;
use self::folder::Folder;
use self::keys::Kind;
use self::listeners::Listeners;
use super::{hosts, tell};
use crate::cli::{CertificateArgs, CertificateCommand, Common};
use crate::config::{Config, is_same_file};
use crate::serve::offline;

const NAME_LEN_MAX: usize = 64;

/// Creates the server certificate, or a client certificate with the `client` subcommand.
pub fn run(args: &CertificateArgs) -> Result<ExitCode, Failure> {
    match &args.command {
        None => server(args),
        Some(CertificateCommand::Client {
            common,
            out,
            name,
            rsa,
        }) => client(common, out.as_deref(), name, Kind::of(*rsa)),
    }
}

/// The files of one certificate, as `--json` prints them.
#[derive(Debug, Serialize)]
pub(super) struct Issued {
    /// The authority's certificate, which the peer needs for verification.
    ca_file: PathBuf,
    cert_file: PathBuf,
    key_file: PathBuf,
    /// Names and addresses of the gateway, or the name of the client.
    names: Vec<String>,
    /// The last day on which the certificate is valid.
    until: String,
    /// Whether RSA was requested but the existing authority has a different type of key.
    #[serde(skip)]
    is_mixed: bool,
    #[serde(skip)]
    is_renewed: bool,
}

fn server(args: &CertificateArgs) -> Result<ExitCode, Failure> {
    let listeners = Listeners::find(&args.common);
    let made = make_server(args, &listeners.all_settings())?;
    let mut serves_old = false;
    for file in listeners.config.iter().flat_map(Config::files_left_behind) {
        tell(&format!("warning: {}\n", base::escape(&file.to_string())));
        serves_old |= is_same_file(&file.copy, &made.cert_file);
    }
    args.common.answer(&made, |made| match serves_old {
        true => comment(&format!(
            "wrote {}\nThe old certificate is served until you change the keys in the warnings.",
            shown(&made.cert_file)
        )),
        false => server_text(made, &listeners),
    })
}

/// Creates or renews the certificate of a gateway that has these settings.
pub(super) fn make_server(args: &CertificateArgs, settings: &[Setting]) -> Result<Issued, Failure> {
    args.names.iter().try_for_each(|name| check_host(name))?;
    let folder = Folder::open(&args.common, args.out.as_deref())?;
    let authority = Authority::open_or_make(&folder, Kind::of(args.rsa))?;
    let previous = folder.certificate("server.crt").unwrap_or_default();
    let previous = previous.map_or(Vec::new(), |certificate| base::host_names(&certificate));
    let mut names = Vec::new();
    // A renewal keeps the names of the previous certificate.
    for name in hosts::all(settings)
        .into_iter()
        .chain(args.names.clone())
        .chain(previous)
    {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let is_renewed = folder.path("server.crt").exists();
    Ok(Issued {
        is_renewed,
        ..authority.certify_server(&folder, names)?
    })
}

fn check_host(name: &str) -> Result<(), Failure> {
    if hosts::is_valid(name) {
        return Ok(());
    }
    let text = format!("this is neither a host name nor an address: --name {name:?}");
    Err(Failure::usage(text).fix("names have letters, digits, '-' and '.', and no port"))
}

fn client(
    common: &Common,
    out: Option<&Path>,
    name: &str,
    kind: Kind,
) -> Result<ExitCode, Failure> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let is_reserved = ["ca", "server"].contains(&name) || name.starts_with('.');
    if name.is_empty() || name.len() > NAME_LEN_MAX || !name.chars().all(is_allowed) || is_reserved
    {
        let text = format!("no client can have this name: {name:?}");
        return Err(Failure::usage(text)
            .fix("use letters, digits, '.', '_' and '-', at most 64; ca and server are taken"));
    }
    let folder = Folder::open(common, out)?;
    let authority = Authority::open_or_make(&folder, kind)?;
    let removal = last_removal(common, name).unwrap_or_else(|failure| {
        tell(&format!(
            "warning: the users cannot be read, so this certificate may be refused if a user \
             {name} was ever removed: {}\n",
            base::escape(&failure.message)
        ));
        None
    });
    let made = authority.certify_client(&folder, name, removal)?;
    common.answer(&made, client_text)
}

/// Asks the gateway for the last removal of a user, or reads its log if it is stopped.
fn last_removal(common: &Common, name: &str) -> Result<Option<Removal>, Failure> {
    if let Some((gateway, _)) = common.running() {
        return gateway.ask(path::LAST_REMOVAL, &ByName { name: name.into() });
    }
    let data = common.data_folder()?;
    if matches!(data.join("identity").try_exists(), Ok(false)) {
        return Ok(None);
    }
    offline::read_log(&data, async |site: &edge_site::Site| {
        users::last_removal(site, name).await.map_err(Failure::io)
    })
}

fn server_text(made: &Issued, listeners: &Listeners) -> String {
    let [ca, cert] = [&made.ca_file, &made.cert_file].map(|path| shown(path));
    let (until, names) = (&made.until, made.names.join(" "));
    let head = match made.is_renewed {
        true if !listeners.any_presents(made) => format!(
            "renewed {cert}, valid until {until}\nfor {names}\n\n\
             It is served once a cert_file names it, and the gateway has reloaded.\n\n"
        ),
        true => format!(
            "renewed {cert}, valid until {until}\nfor {names}\n\n\
             A running gateway picks it up by itself, and clients keep their ca.crt.\n\n"
        ),
        false => format!(
            "created {cert}, valid until {until}\nfor {names}\n\n\
             Copy this file to each client: {ca}\n\n"
        ),
    };
    let Some((sections, port)) = listeners::to_add(listeners, made) else {
        return comment(&(head + "The configuration has an MQTT listener with it."))
            + &mixed_keys_note(made);
    };
    let example = format!(
        "Add a user, which prints its password, and try it from another machine:\n  \
         edge-broker user add press-7\n  \
         mosquitto_pub -h {} -p {port} --cafile ca.crt -u press-7 -P PASSWORD -q 1 \
         -t plant/press1/temp -m 71.3",
        made.names.first().map_or("localhost", String::as_str),
    );
    [
        comment(&head),
        sections,
        comment(&example),
        mixed_keys_note(made),
    ]
    .concat()
}

fn client_text(made: &Issued) -> String {
    let [ca, cert, key] = [&made.ca_file, &made.cert_file, &made.key_file].map(|path| shown(path));
    let head = format!(
        "made {cert}, until {until}\n\n\
         Copy three files to the client, and keep the second one secret:\n  {cert}\n  {key}\n  \
         {ca}\n\n\
         Add these lines to the [[mqtt.listener]] with TLS, unless it has a client_ca_file.\n\
         The name in a certificate is then its client's user name, here {name}:",
        until = made.until,
        name = made.names.join(" "),
    );
    let line = format!(
        "\nclient_ca_file = {}\n\
         client_certificate = \"optional\"  # \"required\" refuses clients with only a password\n",
        as_toml(&made.ca_file)
    );
    [comment(&head), line, mixed_keys_note(made)].concat()
}

fn mixed_keys_note(made: &Issued) -> String {
    let mixed = "\nThe authority is older and signs with ECDSA. That does for a device that\n\
                 checks a fingerprint. One that checks the authority may need a new one:\n  \
                 edge-broker certificate --rsa --out DIR";
    comment(if made.is_mixed { mixed } else { "" })
}

/// Formats text as TOML comments.
fn comment(text: &str) -> String {
    let marked = |line: &str| format!("{}\n", format!("# {line}").trim_end());
    text.lines().map(marked).collect()
}

fn shown(path: &Path) -> String {
    base::escape(&path.to_string_lossy()).into_owned()
}

fn as_toml(path: &Path) -> String {
    base::toml_string(&path.to_string_lossy())
}

#[cfg(test)]
mod tests;
