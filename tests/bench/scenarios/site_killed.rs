//! The gateway that leads a site dies without a word: how long the devices of the others wait.

use std::io;
use std::time::{Duration, Instant};

use super::site::SITES;
use crate::Options;
use crate::client;
use crate::load;
use crate::peers::site::Site;
use crate::syncs::Syncs;
use crate::table::Table;
use load_generator::histogram::Histogram;

const KILLS: usize = 25;
const KILLS_SHORT: usize = 3;
/// All gateways know by then where a client is.
const KNOWN_WITHIN: Duration = Duration::from_secs(3);
/// For an acknowledgement, and for another leader.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waiting times after all deaths of one site.
#[derive(Default)]
struct Waits {
    /// Of a device that is at another gateway.
    there: Histogram,
    /// Of one that was at the dead gateway, and comes to another at once.
    comes: Histogram,
    /// Until another gateway leads.
    led: Histogram,
}

/// `site-killed`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("site-killed");
    let kills = if options.full { KILLS } else { KILLS_SHORT };
    for (gateways, name) in SITES {
        let mut site = Site::of(options, gateways, &Syncs::Plain)?;
        let mut waits = Waits::default();
        for number in 0..kills {
            kill(&mut site, number, &mut waits)?;
        }
        let seconds = |times: &Histogram, quantile| times.quantile_us(quantile) as f64 / 1e6;
        let devices = [
            ("first ack", &waits.there),
            ("of a device that was there", &waits.comes),
        ];
        for (what, times) in devices {
            for (quantile, rank) in [(0.5, "p50"), (0.99, "p99")] {
                let took_s = seconds(times, quantile);
                let what = format!("{name}: {what}, {rank}");
                table.figure(what, took_s, "s");
            }
        }
        let more = format!("p99 {:.2} s", seconds(&waits.led, 0.99));
        table.row(
            format!("{name}: another one leads, p50"),
            seconds(&waits.led, 0.5),
            "s",
            more,
        );
    }
    table.note(format!(
        "{kills} kills each: the cable is cut, then SIGKILL; the kernel and its memory live on"
    ));
    Ok(table)
}

/// Kills the leader at any moment. All is well again afterwards.
fn kill(site: &mut Site<'_>, number: usize, waits: &mut Waits) -> io::Result<()> {
    let (leader, next) = site.roles()?;
    let (dies, door) = (site.gateway(leader)?.address, site.gateway(next)?.address);
    let [there, comes] = ["there", "comes"].map(|device| format!("{device}-{number}"));
    load::first_ack(door, &there, TIMEOUT)?;
    let _held = smol::block_on(client::connect(dies, &comes))?;
    std::thread::sleep(KNOWN_WITHIN + Duration::from_millis(fastrand::u64(..500)));
    let begun = Instant::now();
    site.kill(leader);
    let ack = |device: &str| {
        // An error counts as the longest wait.
        let acked = load::first_ack(door, device, TIMEOUT);
        acked.map_or(TIMEOUT, |_| begun.elapsed()).as_micros() as u64
    };
    std::thread::scope(|scope| {
        let (there, comes) = (scope.spawn(|| ack(&there)), scope.spawn(|| ack(&comes)));
        test_support::eventually("another one leads", TIMEOUT, || site.roles().ok());
        waits.led.add(begun.elapsed().as_micros() as u64);
        let failed = |_| io::Error::other("no device");
        waits.there.add(there.join().map_err(failed)?);
        waits.comes.add(comes.join().map_err(failed)?);
        Ok::<(), io::Error>(())
    })?;
    site.start(leader)?;
    site.wait_whole();
    Ok(())
}
