//! A camera: the heap for large pictures, and the writes for a route that does not store them.

use std::io;
use std::time::Duration;

use test_support::mqtt::{Client, Hello};
use test_support::picture;

use super::{fresh, megabytes};
use crate::Options;
use crate::peers::gateway::Setup;
use crate::table::Table;

/// `pictures`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("pictures");
    let config = "[[route]]\nfilter = 'cam/live'\nstore_qos0 = false\n";
    let (gateway, _folder) = fresh(
        options,
        "pictures",
        &Setup {
            config,
            ..Setup::default()
        },
    )?;
    let connect = |()| Client::connect(gateway.address, &Hello::v3(""));
    let (mut camera, mut viewers) = (connect(()), [(); 5].map(connect));
    for viewer in &mut viewers {
        viewer.subscribe(&[("cam/#", 1)]);
    }
    let figure = |file, name| gateway.server.figure(file, name).unwrap();
    let (before, small) = (figure("io", "write_bytes:"), picture(500_000));
    for _ in 0..200 {
        camera.publish("cam/live", &small, 0, true);
        assert!(viewers.iter_mut().all(|it| it.receive().1 == small));
    }
    std::thread::sleep(Duration::from_secs(2));
    let written = figure("io", "write_bytes:") - before;
    table.figure("written for 100 MB, unstored", megabytes(written), "MB");

    let large = picture(1_900_000);
    for _ in 0..60 {
        camera.retain_acked("cam/stored", &large);
        // The viewers read late, so that the gateway holds all of their copies at once.
        std::thread::sleep(Duration::from_secs(1));
        assert!(viewers.iter_mut().all(|it| it.receive().1 == large));
    }
    let heap = gateway.server.peak_bytes() - figure("status", "RssFile:") * 1024;
    table.figure("peak heap, 1.9 MB a second to 5", megabytes(heap), "MB");
    Ok(table)
}
