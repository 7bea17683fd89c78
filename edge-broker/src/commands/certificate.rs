//! `certificate` and `certificate client NAME`: certificates for a plant that has none.
//!
//! ```text
//!  authority (ca.crt, ca.key) ─signs─┬─▶ server.crt   shown by this gateway
//!                                    └─▶ press-7.crt  shown by a client
//! ```
//! Needs no running gateway. Making the certificates is `authority`'s business, writing them
//! `folder`'s.

mod authority;
mod folder;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use host::failure::Failure;
use host::machine;
use serde::Serialize;

use self::authority::Authority;
use self::folder::Folder;
use crate::cli::{CertificateArgs, CertificateCommand, Common};

const NAME_LETTERS_MAX: usize = 64;

/// One of the two.
pub fn run(args: &CertificateArgs) -> Result<ExitCode, Failure> {
    match &args.command {
        None => server(args),
        Some(CertificateCommand::Client { common, out, name }) => {
            client(common, out.as_deref(), name)
        }
    }
}

/// The files of one certificate, as `--json` tells them.
#[derive(Debug, Serialize)]
struct Made {
    /// The authority's certificate, for the other side.
    ca_file: PathBuf,
    cert_file: PathBuf,
    key_file: PathBuf,
    /// Names and addresses of the gateway, or the name of the client.
    names: Vec<String>,
    /// The last day of the certificate.
    until: String,
}

fn server(args: &CertificateArgs) -> Result<ExitCode, Failure> {
    let folder = Folder::open(&args.common, args.out.as_deref())?;
    let authority = Authority::open_or_make(&folder)?;
    let before = folder.read("server.crt")?;
    let before = before.map_or(Vec::new(), |pem| authority::host_names(&pem));
    let mut names = Vec::new();
    // Names that were given once stay.
    for name in machine::own_names()
        .into_iter()
        .chain(args.names.clone())
        .chain(before)
    {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let is_renewed = folder.path("server.crt").exists();
    let made = authority.certify_server(&folder, names)?;
    let told = if is_renewed {
        told_renewed
    } else {
        told_server
    };
    args.common.answer(&made, told)
}

fn client(common: &Common, out: Option<&Path>, name: &str) -> Result<ExitCode, Failure> {
    let is_letter = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let taken = ["ca", "server"].contains(&name) || name.starts_with('.');
    if name.is_empty() || name.len() > NAME_LETTERS_MAX || !name.chars().all(is_letter) || taken {
        let text = format!("no client can have this name: {name:?}");
        return Err(Failure::usage(text)
            .fix("use letters, digits, '.', '_' and '-', at most 64; ca and server are taken"));
    }
    let folder = Folder::open(common, out)?;
    let authority = Authority::open_or_make(&folder)?;
    let made = authority.certify_client(&folder, name)?;
    common.answer(&made, told_client)
}

fn told_renewed(made: &Made) -> String {
    format!(
        "renewed {}, until {}\nfor {}\n\nA running gateway takes it by itself. Clients notice \
         nothing.\n",
        made.cert_file.display(),
        made.until,
        made.names.join(" ")
    )
}

fn told_server(made: &Made) -> String {
    let [ca, cert] = [&made.ca_file, &made.cert_file].map(|p| p.display());
    let [cert_file, key_file] = [&made.cert_file, &made.key_file].map(|path| as_toml(path));
    format!(
        "made {cert}, until {until}\nfor {names}\n\n\
         Copy this file to each client: {ca}\n\n\
         Put this into the configuration, and restart the gateway:\n\n\
         [[mqtt.listener]]\n\
         address = \"localhost:1883\"       # programs on this machine, as before\n\n\
         [[mqtt.listener]]\n\
         address = \":8883\"                # all others, with TLS\n\
         cert_file = {cert_file}\n\
         key_file = {key_file}\n\n\
         Add a user, which prints its password, and try it from another machine:\n  \
         edge-broker user add press-7\n  \
         mosquitto_pub -h {first} -p 8883 --cafile ca.crt -u press-7 -P PASSWORD -q 1 \
         -t plant/press1/temp -m 71.3\n",
        until = made.until,
        names = made.names.join(" "),
        first = made.names.first().map_or("localhost", String::as_str),
    )
}

fn told_client(made: &Made) -> String {
    let [ca, cert, key] = [&made.ca_file, &made.cert_file, &made.key_file].map(|p| p.display());
    format!(
        "made {cert}, until {until}\n\n\
         Copy three files to the client, and keep the second one secret:\n  {cert}\n  {key}\n  \
         {ca}\n\n\
         The gateway asks for certificates with this line in [[mqtt.listener]]. A client then has \
         the user name that its certificate says, here {name}:\n\n\
         client_ca_file = {ca_file}\n",
        ca_file = as_toml(&made.ca_file),
        until = made.until,
        name = made.names.join(" "),
    )
}

fn as_toml(path: &Path) -> String {
    door::toml_string(&path.to_string_lossy())
}

#[cfg(test)]
mod tests;
