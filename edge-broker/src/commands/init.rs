//! `init`: creates an initial configuration file, with the certificate and users that it needs.
//!
//! All answers are validated before anything is written. The users are created last, because their
//! passwords are shown only once. If they cannot be stored, the change to the file is undone.

mod logins;
mod name;
mod text;

use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use admin::api::Setting;
use admin::client::has_service;
use admin::report::Report;
use host::failure::Failure;
use host::machine;

use self::logins::{ADMIN, DEVICE_USER, EXTEND_HINT};
use self::text::Summary;
use super::certificate::make_server;
use super::confirm::{ask, confirm, has_terminal};
use super::service::install::{is_enabled, write};
use crate::cli::init::InitArgs;
use crate::cli::{CertificateArgs, Common};
use crate::config::{Config, LOCAL_FILE, SYSTEM_FILE, Source, data_dir_in, is_untouched};
use crate::container;
use crate::examination::absolute;
use crate::import::shell_word;

pub fn run(mut args: InitArgs) -> Result<ExitCode, Failure> {
    let file = target(&args.common)?;
    let template = read_template(&file)?;
    let is_of_image = machine::is_image() && file == Path::new(SYSTEM_FILE);
    // The defaults of the image already admit users from other machines, so it needs no file.
    let writes_file = !is_of_image || container::has_writable_config_folder();
    let data = args.common.data.clone();
    let data = absolute(&data.unwrap_or_else(|| data_dir_in("", &args.common.flags())));
    let common = Common {
        data: Some(data.clone()),
        ..Common::default()
    };
    let (gateway, report) = common.running().unzip();
    let mut text = String::new();
    if writes_file {
        report.iter().try_for_each(|it| check_running(it, &file))?;
        if has_terminal() && !args.yes && !args.common.json {
            interview(&mut args)?;
        }
        let name = match &args.name {
            Some(name) => name.clone(),
            None => name::proposal(&membership::name_of_host())?,
        };
        text = text::configuration(&args, &name, &data);
    } else {
        logins::check_single(report.as_ref().map_or(0, |it| it.members.len()))?;
        check_needs_no_file(&args)?;
    }
    let user = args.user.as_deref().unwrap_or(DEVICE_USER);
    logins::check_name(user)?;
    let config = validate(&text, &common)?;
    let site = config.site.name.clone();
    let settings = config.settings();
    if let Some(gateway) = &gateway
        && !super::guests::announce(gateway, !args.yes && !args.common.json)?
    {
        return super::print("nothing was done\n");
    }

    let certificate = CertificateArgs {
        common,
        out: None,
        names: Vec::new(),
        rsa: false,
        command: None,
    };
    make_server(&certificate, &settings)?;
    let add_users = || logins::add(gateway.as_ref(), config, user);
    let [device, admin] = match writes_file {
        true => write_and(&file, &text, template, add_users)?,
        false => add_users()?,
    };
    if let Some(warning) = container::volume_warning(&data) {
        super::tell(&format!("warning: {warning}\n"));
    }
    let summary = Summary {
        site,
        host: host_for_clients(&settings),
        mqtt_port: if args.tls { 8883 } else { 1883 },
        ca_file: args.tls.then(|| data.join("tls/ca.crt")),
        user,
        password: device,
        dashboard_user: ADMIN,
        dashboard_password: admin,
        start: start_command(&file),
        config_file: writes_file.then_some(file),
    };
    args.common
        .answer(&summary, |it| it.text(gateway.is_some()))
}

/// Writes the file and runs `next`. If that fails, the file becomes the `template` again, or is
/// removed if there was none.
fn write_and<T>(
    file: &Path,
    text: &str,
    template: Option<String>,
    next: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let real_path = file.canonicalize().unwrap_or_else(|_| absolute(file));
    write(&real_path, text.as_bytes(), 0o644).map_err(|error| write_failure(file, &error))?;
    next().inspect_err(|_| {
        // The first failure is the one to report.
        let _ = match template {
            Some(text) => write(&real_path, text.as_bytes(), 0o644),
            None => fs::remove_file(&real_path),
        };
    })
}

/// Fails if a flag asks for a setting, in a container that has no place for the file.
fn check_needs_no_file(args: &InitArgs) -> Result<(), Failure> {
    if !args.tls && args.name.is_none() && args.uplink.is_none() && args.central.is_none() {
        return Ok(());
    }
    let text = "--name, --tls, --uplink and --central need a configuration file, and this \
                container cannot write to /etc/edge-broker";
    Err(Failure::io(text)
        .fix("on the host, run: sudo install -d -o 65532 config")
        .fix("then add this to docker run: -v ./config:/etc/edge-broker"))
}

/// The host for the examples. The address of a container is of no use outside of it.
fn host_for_clients(settings: &[Setting]) -> String {
    match machine::is_image() {
        true => super::hosts::first_public(settings).unwrap_or_else(|| "localhost".to_owned()),
        false => machine::lan_host(),
    }
}

/// The file to write.
fn target(common: &Common) -> Result<PathBuf, Failure> {
    match Source::find(common.config.as_deref()) {
        Source::File(file) | Source::Variable(file) => Ok(file),
        _ if machine::is_image() || rustix::process::geteuid().is_root() => Ok(SYSTEM_FILE.into()),
        Source::BuiltIn => Ok(LOCAL_FILE.into()),
        Source::System(_) => Err(
            Failure::refused(format!("only root can set up {SYSTEM_FILE}"))
                .fix("run: sudo edge-broker init")
                .fix("or set up a gateway of your own: edge-broker init --config FILE"),
        ),
    }
}

/// Returns the content of an existing file that may be replaced, or `None` if there is no file.
/// Fails if the file has been edited.
fn read_template(file: &Path) -> Result<Option<String>, Failure> {
    let text = match fs::metadata(file) {
        Err(error) if error.kind() == ErrorKind::NotFound && !file.is_symlink() => return Ok(None),
        Err(error) => return Err(write_failure(file, &error)),
        Ok(found) => found
            .is_file()
            .then(|| fs::read_to_string(file).ok())
            .flatten(),
    };
    text.filter(|it| is_untouched(it)).map(Some).ok_or_else(|| {
        Failure::refused(format!(
            "{} already exists, and is left as it is",
            file.display()
        ))
        .fix(format!(
            "to run the gateway with it: {}",
            start_command(file)
        ))
        .fix(EXTEND_HINT)
        .fix("to start over, move it aside; users and messages are kept")
    })
}

fn write_failure(file: &Path, error: &std::io::Error) -> Failure {
    Failure::io(format!("cannot write {}: {error}", file.display()))
        .fix("name another file: --config FILE")
}

/// Fails if the running gateway would lose its settings when restarted with the new file.
fn check_running(report: &Report, file: &Path) -> Result<(), Failure> {
    logins::check_single(report.members.len())?;
    let is_other =
        |running_file: &PathBuf| running_file.canonicalize().ok() != file.canonicalize().ok();
    let listeners = report.doors.mqtt.iter();
    let public = listeners
        .filter_map(|it| it.parse::<SocketAddr>().ok())
        .find(|it| !it.ip().is_loopback());
    let settings = match (super::config_file_of(report).filter(is_other), public) {
        (Some(running_file), _) => shell_word(&running_file),
        (None, Some(address)) => format!("a listener for other machines, {address}"),
        (None, None) if report.uplinks.is_empty() => return Ok(()),
        (None, None) => "an uplink".to_owned(),
    };
    Err(
        Failure::refused(format!("a gateway is already running with {settings}"))
            .fix(EXTEND_HINT)
            .fix("to start over, stop it first"),
    )
}

/// Prompts for the values that were not given as flags.
fn interview(args: &mut InitArgs) -> Result<(), Failure> {
    if args.name.is_none() {
        let proposal = name::proposal(&membership::name_of_host())?;
        let name = ask("Name of this site (a-z, 0-9, -)", &proposal)?.unwrap_or(proposal);
        args.name = Some(name.to_lowercase().replace([' ', '_'], "-"));
    }
    if args.user.is_none() {
        args.user = ask("User name for your devices", DEVICE_USER)?;
    }
    args.tls = args.tls || confirm("Require TLS from devices? Each will need a CA file.")?;
    if args.uplink.is_none() && args.central.is_none() {
        match ask(
            "Forward to a broker (mqtt://HOST) or to Kafka (HOST:9092)?",
            "no",
        )? {
            Some(no) if matches!(&*no.to_lowercase(), "n" | "no") => {}
            Some(url) if url.contains("://") => args.uplink = Some(url),
            Some(host) if host.ends_with(":1883") => args.uplink = Some(format!("mqtt://{host}")),
            Some(host) if host.ends_with(":8883") => args.uplink = Some(format!("mqtts://{host}")),
            servers => args.central = servers,
        }
    }
    super::tell("\n");
    Ok(())
}

/// Validates the generated configuration. Any error comes from one of the user's answers, so it is
/// reported with the corresponding flag instead of a line number.
fn validate(text: &str, common: &Common) -> Result<Config, Failure> {
    Config::from_text(text, &Source::BuiltIn, &common.flags()).map_err(|mut refused| {
        for problem in refused.problems.iter_mut().filter(|it| it.line > 0) {
            let flag = match problem.key.split(['.', '[']).next() {
                Some("site") => "name",
                section => section.unwrap_or_default(),
            };
            problem.place = format!("--{flag}");
        }
        refused.into()
    })
}

fn start_command(file: &Path) -> String {
    if file == Path::new(SYSTEM_FILE) && machine::is_image() {
        return "docker run -d …, with the same volumes".to_owned();
    }
    let sudo = if std::env::var_os("SUDO_USER").is_some() {
        "sudo "
    } else {
        ""
    };
    if file == Path::new(SYSTEM_FILE) && has_service() {
        let restart = format!("{sudo}systemctl restart edge-broker");
        if is_enabled() {
            return restart;
        }
        // The package leaves the service disabled beside another broker. In this order, it stays so
        // for as long as that broker has the port.
        format!("{restart} && {sudo}systemctl enable edge-broker")
    } else if Source::find(None).path() == Some(file) {
        format!("{sudo}edge-broker serve")
    } else {
        format!("{sudo}edge-broker serve --config {}", shell_word(file))
    }
}
