//! The troubles of a folder: a disk that is away or full, and a limit.

use std::os::unix::fs::MetadataExt;

use kafka_wire::Compression;
use test_support::gateway::Setup;
use test_support::gateways::raises;
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, assert_contains_all, scratch, tools, wait_until};

use crate::lake::{assert_equals_log, duckdb, export, files, folder_section, table};
use crate::{TIME, noise, outcome, publish, readings, uplink, wait_drained};

#[test]
fn records_wait_while_the_disk_is_not_mounted_full_or_read_only() {
    let (disk, mount) = (SmallDisk::mount(16), scratch());
    let [from, at] = [&*disk.at, mount.path()].map(|path| path.to_str().unwrap());
    tools::output_of("mount", &["--bind", from, at]);
    let config = folder_section(mount.path()) + "interval_s = 1";
    let gateway = Setup::fresh().config(&config).start();
    let suffer = |words: &[&str], repair: &dyn Fn()| {
        publish(&gateway, "a/b", [noise(300_000)]);
        assert_contains_all(&raises(&gateway, "archive.folder").to_string(), words);
        assert_eq!(uplink(&gateway, "usb")["waiting"], 1);
        repair();
        wait_drained(&gateway, "usb");
        wait_until("the alarm ends", TIME, || {
            gateway.alarm("archive.folder").is_none()
        });
    };

    tools::output_of("umount", &["-l", at]);
    suffer(&["may not be mounted", "uplink init usb"], &|| {
        assert_eq!(files(mount.path()).len(), 0);
        assert_contains(
            &outcome(&gateway, "central check usb").1,
            "may not be mounted",
        );
        tools::output_of("mount", &["--bind", from, at]);
    });
    let filler = disk.fill_up_to(100_000);
    suffer(&["folder_bytes_max"], &|| {
        std::fs::remove_file(&filler).unwrap()
    });
    tools::output_of("mount", &["-o", "remount,bind,ro", at]);
    suffer(&["ReadWritePaths"], &|| {
        _ = tools::output_of("mount", &["-o", "remount,bind,rw", at])
    });
    assert_eq!(assert_equals_log(mount.path(), &gateway, "mqtt"), 3);
    assert_eq!(files(&mount.path().join("mqtt")).len(), 3);
    tools::output_of("umount", &["-l", at]);
}

#[test]
fn an_empty_object_counts_as_missing_and_is_written_again() {
    let folder = scratch();
    let config = format!("[site]\nname = 'north'\n{}", folder_section(folder.path()));
    let gateway = Setup::fresh().config(&config).start();
    publish(&gateway, "a/b", readings(0..10));
    gateway.command("uplink flush usb");
    let object = files(&folder.path().join("mqtt")).remove(0);
    std::fs::write(&object, "").unwrap();
    assert_contains(&outcome(&gateway, "verify --uplink usb").1, "missing 10");
    gateway.command("uplink resend usb --missing");
    let exported = export(&config, "mqtt", "usb");
    assert!(exported.status.success(), "{exported:?}");
    // The copy has another name, and DuckDB refuses an empty file.
    std::fs::remove_file(object).unwrap();
    assert_eq!(assert_equals_log(folder.path(), &gateway, "mqtt"), 10);
}

#[test]
fn a_limit_deletes_the_oldest_objects_of_this_site_only() {
    let folder = scratch();
    let start = |site: &str| {
        let limits = "object_bytes_max = '64KiB'\nfolder_bytes_max = '512KiB'";
        let config = format!(
            "[site]\nname = '{site}'\n{}{limits}",
            folder_section(folder.path())
        );
        Setup::fresh().config(&config).start()
    };
    for (gateway, count) in [(start("south"), 1), (start("north"), 40)] {
        publish(&gateway, "a/b", (0..count).map(|_| noise(50_000)));
        gateway.command("uplink flush usb");
        gateway.command("verify --uplink usb");
    }
    let columns = "site, max(\"offset\"), max(\"offset\") - min(\"offset\") + 1 = count(*)";
    let from = table(folder.path(), "mqtt");
    let rows = duckdb(&format!(
        "SELECT {columns} FROM {from} GROUP BY 1 ORDER BY 1"
    ));
    assert_eq!(
        serde_json::json!(rows).to_string(),
        r#"[["north",39,true],["south",0,true]]"#
    );
    let own = files(&folder.path().join("mqtt/site=north"));
    let bytes: u64 = own.iter().map(|it| it.metadata().unwrap().len()).sum();
    assert!((380 << 10..=512 << 10).contains(&bytes), "{bytes}");
}

#[test]
fn a_folder_takes_a_local_topic_only_if_it_is_named_in_full() {
    let folder = scratch();
    let route =
        |name| format!("[[route]]\nfilter = '{name}/#'\ntopic = '{name}'\nforward = false\n");
    let config = route("raw") + &route("private") + &folder_section(folder.path());
    let gateway = Setup::fresh()
        .config(&(config + "topics = ['*', 'raw']"))
        .start();
    for topic in ["raw/a", "private/a", "plant/a"] {
        publish(&gateway, topic, readings(0..3));
    }
    gateway.command("uplink flush usb");
    assert_eq!(assert_equals_log(folder.path(), &gateway, "raw"), 3);
    assert_eq!(assert_equals_log(folder.path(), &gateway, "mqtt"), 3);
    assert!(!folder.path().join("private").exists());
}

#[test]
fn a_limit_counts_blocks_and_keeps_the_highest_offsets_of_a_clock_that_fell_behind() {
    let folder = scratch();
    let limits = "object_bytes_max = '64KiB'\nfolder_bytes_max = '512KiB'";
    let config = folder_section(folder.path()) + limits;
    let gateway = Setup::fresh().config(&config).start();
    // Each of these records fills an object, which is tiny after compression.
    for days_behind in [0, 0, 0, 0, 0, 0, 60, 60, 60, 60] {
        let mut one = record("x".repeat(40_000));
        one.timestamp_ms -= days_behind * 86_400_000;
        let batch = batch_of(Compression::None, &vec![one; 18]);
        gateway.kafka().produce("mqtt", &batch).unwrap();
    }
    gateway.command("uplink flush usb");
    let objects = files(&folder.path().join("mqtt"));
    let blocks = objects.iter().map(|it| it.metadata().unwrap().blocks());
    assert!(blocks.sum::<u64>() * 512 <= 512 << 10);
    let from = table(folder.path(), "mqtt");
    let rows = duckdb(&format!("SELECT min(\"offset\") + count(*) FROM {from}"));
    assert_eq!(rows[0][0], 180);

    let file = folder.path().join("unnamed.toml");
    std::fs::write(&file, config).unwrap();
    let (_, said) = outcome(&gateway, &format!("check-config {}", file.display()));
    assert_contains(&said, "set site.name");
}
