//! `device add|list|revoke|watch`.

use std::net::SocketAddr;
use std::process::ExitCode;

use admin::api::{AddDevice, ByName, DeviceInfo, path};
use host::failure::Failure;
use host::table::Table;
use host::units::show_time;

use super::confirm::{confirm, has_terminal};
use super::print;
use crate::cli::{Common, DeviceCommand, KeyFormat};

/// Runs a subcommand of `device`.
pub fn run(command: &DeviceCommand) -> Result<ExitCode, Failure> {
    match command {
        DeviceCommand::Add {
            common,
            name,
            allow,
            format,
            key,
        } => {
            let (name, allow, key) = (name.clone(), allow.clone(), key.clone());
            add(common, &AddDevice { name, allow, key }, *format)
        }
        DeviceCommand::List { common } => {
            let devices: Vec<DeviceInfo> = common.gateway()?.ask(path::DEVICES, &())?;
            common.answer(&devices, |devices| list(devices))
        }
        DeviceCommand::Watch { common, name } => watch(common, name),
        DeviceCommand::Revoke { common, name, yes } => revoke(common, name, *yes),
    }
}

fn revoke(common: &Common, name: &str, yes: bool) -> Result<ExitCode, Failure> {
    let gateway = common.gateway()?;
    let question = format!("revoke {name}? Its key and its waiting commands are deleted.");
    if !yes && has_terminal() && !confirm(&question)? {
        return print("nothing was done\n");
    }
    let request = ByName { name: name.into() };
    let done: ByName = gateway.ask(path::REVOKE, &request)?;
    common.answer(&done, |done| format!("revoked {}\n", done.name))
}

fn add(
    common: &Common,
    request: &AddDevice,
    format: Option<KeyFormat>,
) -> Result<ExitCode, Failure> {
    let added: DeviceInfo = common.gateway()?.ask(path::ADD_DEVICE, request)?;
    common.answer(&added, |added| match format {
        Some(format) => format!("{}\n", key_as(format, added)),
        None => added_text(added),
    })
}

/// Prints frames until Ctrl-C.
fn watch(common: &Common, name: &str) -> Result<ExitCode, Failure> {
    let gateway = common.gateway()?;
    let request = ByName { name: name.into() };
    smol::block_on(async {
        let mut lines = gateway.lines(path::WATCH, &request).await?;
        while let Some(line) = lines.next().await? {
            let _ = print(&format!("{}\n", String::from_utf8_lossy(&line)))?;
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn key_as(format: KeyFormat, device: &DeviceInfo) -> String {
    let digits = device.key.clone().unwrap_or_default();
    let bytes = digits.as_bytes().chunks(2);
    let bytes: Vec<String> = bytes
        .map(|pair| format!("0x{}", String::from_utf8_lossy(pair)))
        .collect();
    let bytes = bytes.join(", ");
    match format {
        KeyFormat::Rust => format!("const KEY: [u8; 16] = [{bytes}];"),
        KeyFormat::C => format!("static const uint8_t KEY[16] = {{{bytes}}};"),
        KeyFormat::Hex => digits,
    }
}

fn added_text(device: &DeviceInfo) -> String {
    let endpoints = match device.addresses.as_slice() {
        [] => "no listener yet: set listener = \":7883\" in [device], or add a \
               [[device.serial]]; then run edge-broker reload"
            .to_owned(),
        addresses => {
            let shown: Vec<String> = addresses.iter().map(|one| describe_address(one)).collect();
            shown.join("  ")
        }
    };
    format!(
        "{}   may use {}\n\n{}\n\nThe key is not shown again. In another form for the next device: \
         --format c, --format hex\nconnects to   {endpoints}\n",
        device.name,
        device.allow.join(" "),
        key_as(KeyFormat::Rust, device)
    )
}

/// Describes where a device can connect. A wildcard address such as `[::]:7883` is spelled out,
/// because a device cannot use it.
fn describe_address(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(all) if all.ip().is_unspecified() => {
            format!("port {}, at every address of this machine", all.port())
        }
        _ => address.to_owned(),
    }
}

fn list(devices: &[DeviceInfo]) -> String {
    if devices.is_empty() {
        return "no firmware devices yet: edge-broker device add NAME\n\
                to see MQTT clients: edge-broker clients\n"
            .to_owned();
    }
    Table::of(devices)
        .left("DEVICE", |one| &one.name)
        .left("ADDED", |one| show_time(one.added_ms))
        .left("CONNECTED", |one| {
            let line = one.line.as_deref();
            line.filter(|_| one.connected).unwrap_or("no")
        })
        .left("LAST HEARD", |one| {
            one.heard_ms.map_or_else(|| "-".to_owned(), show_time)
        })
        .left("MAY USE", |one| one.allow.join(" "))
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_told_an_address_that_it_can_use() {
        let all = "port 7883, at every address of this machine";
        assert_eq!(describe_address("[::]:7883"), all);
        assert_eq!(describe_address("192.168.7.2:7883"), "192.168.7.2:7883");
    }

    #[test]
    fn a_key_can_be_pasted() {
        let device = DeviceInfo {
            key: Some("00ff1020304050607080900a0b0c0d0e".into()),
            ..DeviceInfo::default()
        };
        let rust = key_as(KeyFormat::Rust, &device);
        assert!(
            rust.starts_with("const KEY: [u8; 16] = [0x00, 0xff, 0x10,"),
            "{rust}"
        );
        assert!(rust.ends_with("0x0d, 0x0e];"), "{rust}");
        let c = key_as(KeyFormat::C, &device);
        assert!(
            c.starts_with("static const uint8_t KEY[16] = {0x00,"),
            "{c}"
        );
    }
}
