//! Keeps sites from sharing the host name that their operating system came with.
//!
//! Sites of one name run each other's commands, and take each other's session at an MQTT broker.

use host::failure::Failure;

/// The host names of common images for gateways.
const STOCK_NAMES: &str = "alarm alarmpi alpine archlinux armbian bananapi beaglebone buildroot \
    debian dietpi fedora gateway homeassistant localhost nanopi nixos odroid openwrt orangepi pi \
    raspberry raspberrypi raspberrypi4-64 raspberrypi5 revpi rockpi rpi ubuntu";

fn is_stock(host: &str) -> bool {
    STOCK_NAMES.split(' ').any(|name| name == host)
}

/// The default name of the site: that of the host, made unique if many machines have it.
pub fn proposal(host: &str) -> Result<String, Failure> {
    if !is_stock(host) {
        return Ok(host.to_owned());
    }
    let [a, b, c] = base::random().map_err(Failure::io)?;
    Ok(format!("{host}-{a:02x}{b:02x}{c:02x}"))
}
