//! `device add|list|revoke|watch`.

use std::net::SocketAddr;
use std::process::ExitCode;

use admin::api::{AddDevice, DeviceInfo, DeviceNamed, path};
use host::failure::Failure;
use host::table::{Align, Table};
use host::units::show_time;

use super::confirm::{confirm, has_terminal};
use super::{print, print_json};
use crate::cli::{Common, DeviceCommand, KeyFormat};

/// One of the four.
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
            match common.json {
                true => print_json(&devices),
                false => print(&list(&devices)),
            }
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
    let named = DeviceNamed { name: name.into() };
    let done: DeviceNamed = gateway.ask(path::REVOKE, &named)?;
    match common.json {
        true => print_json(&done),
        false => print(&format!("revoked {}\n", done.name)),
    }
}

fn add(
    common: &Common,
    wanted: &AddDevice,
    format: Option<KeyFormat>,
) -> Result<ExitCode, Failure> {
    let added: DeviceInfo = common.gateway()?.ask(path::ADD_DEVICE, wanted)?;
    match format {
        _ if common.json => print_json(&added),
        Some(format) => print(&format!("{}\n", key_as(format, &added))),
        None => print(&told(&added)),
    }
}

/// Prints frames until Ctrl-C.
fn watch(common: &Common, name: &str) -> Result<ExitCode, Failure> {
    let gateway = common.gateway()?;
    let named = DeviceNamed {
        name: name.to_owned(),
    };
    smol::block_on(async {
        let mut lines = gateway.lines(path::WATCH, &named).await?;
        while let Some(line) = lines.next().await? {
            print(&format!("{}\n", String::from_utf8_lossy(&line)))?;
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

fn told(device: &DeviceInfo) -> String {
    let reached = match device.addresses.as_slice() {
        [] => "no network address listens: edge-broker serve --device :7883, or a serial line in \
               the configuration, [[device.serial]]"
            .to_owned(),
        addresses => {
            let shown: Vec<String> = addresses.iter().map(|one| reached_at(one)).collect();
            shown.join("  ")
        }
    };
    format!(
        "{}   may use {}\n\n{}\n\nThe key is not shown again. In another form for the next device: \
         --format c, --format hex\nconnects to   {reached}\n",
        device.name,
        device.allow.join(" "),
        key_as(KeyFormat::Rust, device)
    )
}

/// An address as a device can use it: `[::]:7883` is none.
fn reached_at(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(all) if all.ip().is_unspecified() => {
            format!("port {}, at every address of this machine", all.port())
        }
        _ => address.to_owned(),
    }
}

fn list(devices: &[DeviceInfo]) -> String {
    if devices.is_empty() {
        return "no devices yet: edge-broker device add NAME\n".to_owned();
    }
    let mut table = Table::new(&[
        ("DEVICE", Align::Left),
        ("ADDED", Align::Left),
        ("MAY USE", Align::Left),
    ]);
    for device in devices {
        let added = show_time(device.added_ms);
        table.row([device.name.clone(), added, device.allow.join(" ")]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_told_an_address_that_it_can_use() {
        let all = "port 7883, at every address of this machine";
        assert_eq!(reached_at("[::]:7883"), all);
        assert_eq!(reached_at("192.168.7.2:7883"), "192.168.7.2:7883");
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
