//! Implements `demo --dashboard`, which keeps the gateways and devices running after the check,
//! until Ctrl-C.
//!
//! The dashboard is shown last, because its logins are held in memory and would be lost when the
//! script kills a gateway. Its charts begin with what the demo has recorded.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use admin::api::{Earlier, EarlierPoint, Ticket, path};
use base::background;
use load_generator::{Field, Plan};

use super::gateway::{ANY_PORT, GatewaySpec};
use super::payloads::Payloads;
use super::picture::Head;
use super::screen::Screen;

/// The publish interval of each device, which is slow enough for the demo to run for days.
const INTERVAL: Duration = Duration::from_secs(1);
const WINDOW: usize = 100;
const TICK: Duration = Duration::from_millis(100);

/// Starts the gateways again, prints a link to the first, and waits for a signal.
pub async fn show(
    gateways: &[(GatewaySpec, Vec<EarlierPoint>)],
    events: &[(i64, String)],
    head: &Head,
    screen: &mut Screen,
    interrupted: &AtomicBool,
) -> io::Result<()> {
    let mut running = Vec::new();
    for (spec, points) in gateways {
        let mut config = OpenOptions::new().append(true).open(spec.config())?;
        config.write_all(b"\n[admin]\nactions = true\n")?;
        running.push(spec.start_with_http(&ANY_PORT.to_string()).await?.0);
        let (points, events) = (points.clone(), events.to_vec());
        add_to_charts(spec, Earlier { points, events }).await?;
    }
    let plan = Plan {
        devices: head.devices as u32,
        window: WINDOW,
        interval: INTERVAL,
        messages_each: None,
    };
    let doors = gateways.iter().map(|(spec, _)| spec.mqtt).collect();
    let _devices = Field::new(doors, plan, Arc::new(Payloads { seed: !head.seed })).start();
    if let Some((first, _)) = gateways.first() {
        screen.print_text(&link_text(first).await?);
    }
    while !interrupted.load(Ordering::Relaxed) {
        smol::Timer::after(TICK).await;
    }
    Ok(())
}

async fn add_to_charts(spec: &GatewaySpec, earlier: Earlier) -> io::Result<()> {
    let gateway = spec.admin();
    let answer = background::unblock(move || gateway.ask(path::EARLIER_HISTORY, &earlier)).await;
    answer.map_err(|failure| io::Error::other(failure.to_string()))
}

async fn link_text(spec: &GatewaySpec) -> io::Result<String> {
    let gateway = spec.admin();
    let ticket = background::unblock(move || gateway.ask(path::TICKET, &())).await;
    let ticket: Ticket = ticket.map_err(|failure| io::Error::other(failure.to_string()))?;
    Ok(format!(
        "\nThe demo goes on until Ctrl-C, with one message a second from each device. Its \
         dashboard:\n\n  {}\n\nThe link works once, and for a minute. For another one:\n\n  \
         edge-broker dashboard --data {}\n",
        ticket.link(&format!("http://{}", ticket.address)),
        settings::shell_word(spec.data().display())
    ))
}
