//! The plain scan, which goes through every frame and knows only the records' headers.

use std::collections::BTreeMap;

use edge_site::{FrameReadError, RETAINED, Site, Unpacked, headers};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub topic: String,
    pub payload: Vec<u8>,
    pub time_ms: i64,
}

pub struct Scanned {
    pub message: Message,
    /// Whether it is a record of `_retained`.
    pub is_copy: bool,
    clears: bool,
    is_imported: bool,
    arrived_ms: i64,
}

pub async fn scan(site: &Site) -> Vec<Scanned> {
    let (mut frames, mut all) = (site.frames(Some(1)), Vec::new());
    loop {
        let frame = match frames.next_committed().await {
            Ok(Some(frame)) => frame,
            Err(FrameReadError::Gone { .. }) => continue,
            end => break assert!(end.is_ok()),
        };
        let mut batches = frame.batches.clone();
        batches.sort_by_key(|(tp, _)| *tp);
        for (tp, batch) in &batches {
            let is_copy = &*site.topics().by_id(tp.topic).unwrap().name == RETAINED;
            let unpacked = Unpacked::new(batch, site.marks(*tp).unwrap().start);
            for record in unpacked.records().map(|(_, record)| record.unwrap()) {
                let has = |name| record.header(name).is_some();
                if has(headers::RULE) || has(headers::ONLY_FOR) {
                    continue;
                }
                let payload = record.value.unwrap_or_default().to_vec();
                all.push(Scanned {
                    is_copy,
                    clears: payload.is_empty(),
                    is_imported: has(headers::IMPORTED),
                    arrived_ms: frame.site_time_ms,
                    message: Message {
                        topic: String::from_utf8(record.key.unwrap().into()).unwrap(),
                        payload,
                        time_ms: record.timestamp_ms,
                    },
                });
            }
        }
    }
    all
}

impl Scanned {
    fn new_at_ms(&self) -> i64 {
        match self.is_imported || self.is_copy {
            true => self.message.time_ms.min(self.arrived_ms),
            false => self.arrived_ms,
        }
    }
}

/// Each message replaces the one before it, unless it is an import of an older one.
pub fn last_values(scanned: &[Scanned]) -> Vec<Message> {
    let mut last: BTreeMap<&str, &Scanned> = BTreeMap::new();
    let mut retained: BTreeMap<&str, &Scanned> = BTreeMap::new();
    for one in scanned {
        let table = if one.is_copy {
            &mut retained
        } else {
            &mut last
        };
        let present = table.entry(&one.message.topic).or_insert(one);
        if !one.is_imported || one.new_at_ms() >= present.new_at_ms() {
            *present = one;
        }
    }
    for (topic, copy) in retained.into_iter().filter(|(_, copy)| !copy.clears) {
        let present = last.entry(topic).or_insert(copy);
        if copy.new_at_ms() > present.new_at_ms() {
            *present = copy;
        }
    }
    let values = last.values().filter(|it| !it.clears);
    values.map(|it| it.message.clone()).collect()
}
