//! Compares the rows in PostgreSQL with what the pumps know.

use super::office::Office;
use super::pump::{PEAK_BAR, Pump, label};
use crate::owner::{self, Guarantee};

/// The partition, the offset and the timestamp of a record.
pub type Place = (u64, u64, i64);

/// Each change of a pump is one row of its own site, and no reading of another site is there.
pub fn have_the_changes(office: &Office, site: &str, pump: &Pump) {
    let query = format!(
        "SELECT encode(payload, 'hex') AS payload, reading FROM readings WHERE {}",
        rows_of(site, pump, "pumps")
    );
    let arrived = || {
        let rows = office.query(&query);
        let payloads = rows.iter().map(|row| row["payload"].as_str().unwrap());
        Vec::from_iter(payloads.map(|hex| label(&from_hex(hex))))
    };
    let record = pump.record();
    let destination = format!("PostgreSQL, for {} at {site}", pump.name);
    let mut changes = record.changes;
    owner::has_readings(&destination, Guarantee::AtLeastOnce, &changes, arrived);
    changes.retain(|change| !record.repeated.contains(change));
    owner::has_readings(&destination, Guarantee::ExactlyOnce, &changes, arrived);
    let rows = office.query(&query);
    for pressure_bar in rows
        .iter()
        .filter_map(|it| it["reading"]["pressure_bar"].as_f64())
    {
        let is_its_own = [0.0, PEAK_BAR].contains(&(pressure_bar - pump.pressure_bar));
        assert!(is_its_own, "{destination} has {pressure_bar} bar");
    }
    let saves_bytes = (rows.len() as u64) < record.readings / 2;
    assert!(saves_bytes, "{destination}: {} changes", rows.len());
}

/// The summaries of a pump that has stopped count each of its readings once, and show its peak.
/// `by_hand` readings came from the guide's `mosquitto_pub`.
pub fn have_the_summaries(office: &Office, site: &str, pump: &Pump, by_hand: u64) {
    let query = format!(
        "SELECT sum((reading->'n')::int) AS n, max((reading->'high')::real) AS high \
         FROM readings WHERE reading IS NOT NULL AND {}",
        rows_of(site, pump, "pumps-summaries")
    );
    let record = pump.record();
    let least = record.readings + by_hand;
    let most = least + record.repeated.len() as u64;
    let what = format!(
        "the summaries of {least} readings of {} at {site}",
        pump.name
    );
    let totals = owner::sees(&what, || {
        let totals = office.query(&query).remove(0);
        match totals["n"].as_u64() >= Some(least) {
            true => Ok(totals),
            false => Err(totals.to_string()),
        }
    });
    assert!(totals["n"].as_u64() <= Some(most), "{what}: {totals}");
    assert_eq!(totals["high"], pump.pressure_bar + PEAK_BAR, "{what}");
}

/// Waits until each record of a topic is one row, which has the time of the record, and returns
/// the records. The rows of the records that were `deleted` with an earlier topic must have stayed.
pub fn match_the_topic(office: &Office, topic: &str, deleted: &[Place]) -> Vec<Place> {
    let query = format!(
        "SELECT kafka_partition AS p, kafka_offset AS o, \
         (extract(epoch FROM time) * 1000)::bigint AS ms \
         FROM readings WHERE kafka_topic = '{topic}' ORDER BY p, o, ms"
    );
    owner::sees(&format!("the rows of {topic}"), || {
        let records = office.kafka.read(topic).into_iter();
        let mut records =
            Vec::from_iter(records.map(|it| (it.partition, it.offset, it.timestamp_ms)));
        records.extend(deleted);
        records.sort_unstable();
        let rows = Vec::from_iter(office.query(&query).iter().map(|row| {
            let number = |column: &str| row[column].as_u64().unwrap();
            (number("p"), number("o"), number("ms").cast_signed())
        }));
        match rows == records {
            true => Ok(records),
            false => Err(format!("{rows:?} are not {records:?}")),
        }
    })
}

fn rows_of(site: &str, pump: &Pump, kind: &str) -> String {
    let name = pump.name;
    format!("site = '{site}' AND kind = '{kind}' AND mqtt_topic = 'pumps/{name}/state'")
}

fn from_hex(hex: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}
