//! Commands that manage which devices may connect, and their keys.

use std::sync::Arc;

use device_door::registry::{Device, hex};

use super::refuse_topic;
use crate::App;
use crate::api::{AddDevice, ByName, DeviceInfo};
use crate::http::Refused;

/// The maximum length of a name in the device protocol.
const NAME_BYTES_MAX: usize = 32;

/// Registers a device. The response contains its key, which is never shown again.
pub async fn add(app: &App, request: AddDevice) -> Result<DeviceInfo, Refused> {
    check_name(&request.name)?;
    let (name, registry) = (&request.name, app.devices.registry());
    if registry.get(name).await.map_err(registry_error)?.is_some() {
        let text = format!("this device already exists: {name}");
        let fix = format!("for a new key, first: edge-broker device revoke {name}");
        return Err(Refused::conflict(text).fix(fix));
    }
    let device = device_of(&request)?;
    let added = registry.set(name, &device).await;
    added.map_err(|error| refuse_topic(app, error))?;
    Ok(DeviceInfo {
        key: Some(hex::text(&device.key)),
        addresses: app.current().doors.device.clone(),
        ..info(request.name, &device)
    })
}

/// Builds a device from the request, with a random key and a default filter unless they are given.
fn device_of(request: &AddDevice) -> Result<Device, Refused> {
    let allow = match request.allow.is_empty() {
        true => vec![format!("dev/{}/#", request.name)],
        false => request.allow.clone(),
    };
    for filter in &allow {
        door::check_filter(filter).map_err(Refused::bad_request)?;
    }
    let key = match &request.key {
        Some(text) => hex::parse(text).ok_or_else(|| {
            let text = "a key has 32 hexadecimal digits";
            Refused::bad_request(text).fix("leave --key out: a new key is made")
        })?,
        None => super::users::random()?,
    };
    Ok(Device {
        key,
        allow,
        added_ms: base::wall_ms(),
    })
}

/// All devices by name, each with its last contact.
pub async fn list(app: &App) -> Result<Vec<DeviceInfo>, Refused> {
    let devices = app.devices.registry().all().await.map_err(registry_error)?;
    let now_ms = base::wall_ms();
    let info = |(name, device): (&String, &Arc<Device>)| match app.devices.seen(name) {
        Some(seen) => DeviceInfo {
            connected: seen.is_connected,
            line: Some(seen.line),
            heard_ms: Some(now_ms.saturating_sub_unsigned(seen.silent_ms)),
            ..info(name.clone(), device)
        },
        None => info(name.clone(), device),
    };
    Ok(devices.iter().map(info).collect())
}

/// Revokes a device, and closes its connection.
pub async fn revoke(app: &App, named: ByName) -> Result<ByName, Refused> {
    let registry = app.devices.registry();
    if registry
        .get(&named.name)
        .await
        .map_err(registry_error)?
        .is_none()
    {
        let text = format!("no such device: {}", named.name);
        return Err(Refused::not_found(text).fix("edge-broker device list"));
    }
    let revoked = app.devices.revoke(&named.name).await;
    revoked.map_err(|error| refuse_topic(app, error))?;
    Ok(named)
}

fn info(name: String, device: &Device) -> DeviceInfo {
    DeviceInfo {
        name,
        allow: device.allow.clone(),
        added_ms: device.added_ms,
        ..DeviceInfo::default()
    }
}

fn check_name(name: &str) -> Result<(), Refused> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let text = format!(
        "a device's name has 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-': {name:?}"
    );
    Err(Refused::bad_request(text))
}

fn registry_error(error: impl std::fmt::Display) -> Refused {
    let text = format!("the list of devices cannot be read: {error}");
    Refused::unavailable(text).fix("try again in a moment")
}
