//! The uplink's knowledge of its session at the broker, which is stored across gateway restarts.

use bytes::{BufMut, Bytes, BytesMut};

use super::clearings::Clearing;
use super::persistence::SessionSupport;
use crate::mapping::Line;
use crate::settings::Settings;

/// The size limit of a stored checkpoint. Entries that do not fit are omitted.
const BYTES_MAX: usize = 60_000;
/// The flag bit that marks the first string as [`Checkpoint::served`] rather than a filter.
const HAS_SERVED: u8 = 32;
const DIGEST_BYTES: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The broker lost the session, and has not yet received all retained messages again.
    pub(super) is_retained_due: bool,
    /// The broker has not confirmed a subscription to topics that the uplink also sends.
    pub(super) is_unconfirmed: bool,
    /// A broker has accepted a persistent session.
    pub(super) had_session: bool,
    /// A CONNECT went unanswered. It may have created a session, so the next CONNACK may report one
    /// even if the broker is new.
    pub(super) is_unanswered: bool,
    /// The retained messages are due because the log has dropped a part of the backlog.
    pub(super) has_gap: bool,
    pub(super) session_support: SessionSupport,
    pub(super) served: Served,
    /// The filters that the session may be subscribed to.
    pub(super) filters: Vec<Bytes>,
    pub(super) clearings: Vec<Clearing>,
}

/// Digests of the broker's addresses, and of the `out` lines whose retained messages it has
/// received.
///
/// Older versions mistake this string for a filter and unsubscribe from it, which is harmless.
/// Their checkpoints lack the string, in which case everything counts as served.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Served(Vec<u8>);

fn digest(one: &[u8], other: &[u8]) -> String {
    format!("{:08x}", kafka_wire::murmur2(&[one, b"\0", other].concat()))
}

fn digest_of_broker(settings: &Settings) -> String {
    digest(
        settings.config.mqtt.concat().as_bytes(),
        settings.client_id.as_bytes(),
    )
}

impl Served {
    fn has(&self, digest: &str) -> bool {
        self.0.is_empty()
            || self
                .0
                .chunks(DIGEST_BYTES)
                .any(|it| it == digest.as_bytes())
    }

    pub(super) fn has_broker(&self, settings: &Settings) -> bool {
        self.has(&digest_of_broker(settings))
    }

    pub(super) fn has_line(&self, line: &Line) -> bool {
        self.has(&digest(&line.from.filter, &line.to.filter))
    }

    /// Returns the digests of the configured broker and of the configured `out` lines that `self`
    /// covers.
    pub(super) fn within(&self, settings: &Settings) -> Served {
        if !settings.broker_may_retain() {
            return Served::default();
        }
        let mut text = digest_of_broker(settings);
        for line in &settings.mapping.outs {
            if settings.limits.retain && self.has_line(line) && text.len() < BYTES_MAX / 2 {
                text += &digest(&line.from.filter, &line.to.filter);
            }
        }
        Served(text.into_bytes())
    }
}

impl Checkpoint {
    /// Returns the flags in their stored form.
    pub(super) fn flags(&self) -> u8 {
        u8::from(self.is_retained_due)
            | u8::from(self.is_unconfirmed) << 1
            | u8::from(self.had_session) << 2
            | (self.session_support as u8) << 3
            | u8::from(self.is_unanswered) << 6
            | u8::from(self.has_gap) << 7
    }

    /// Encodes the checkpoint as a byte of flags followed by NUL-terminated strings.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        let served = Some(&self.served.0[..]).filter(|text| !text.is_empty());
        bytes.put_u8(self.flags() | served.map_or(0, |_| HAS_SERVED));
        let mut put = |text: &[u8]| {
            if bytes.len() + text.len() < BYTES_MAX {
                bytes.put_slice(text);
                bytes.put_u8(0);
            }
        };
        served.into_iter().for_each(&mut put);
        self.filters.iter().for_each(|it| put(it));
        self.clearings.iter().for_each(|it| put(&it.encode()));
        bytes.freeze()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Checkpoint {
        let (flags, rest) = bytes.split_first().unwrap_or((&0, &[]));
        let mut texts = rest
            .split(|byte| *byte == 0)
            .filter(|text| !text.is_empty());
        let served = (flags & HAS_SERVED != 0).then(|| texts.next()).flatten();
        let session_support = [
            SessionSupport::Unknown,
            SessionSupport::Sessions,
            SessionSupport::InDoubt,
            SessionSupport::Nothing,
        ];
        Checkpoint {
            is_retained_due: flags & 1 != 0,
            is_unconfirmed: flags & 2 != 0,
            had_session: flags & 4 != 0,
            is_unanswered: flags & 64 != 0,
            has_gap: flags & 128 != 0,
            session_support: session_support[usize::from((flags >> 3) & 3)],
            served: Served(served.unwrap_or_default().to_vec()),
            clearings: texts.clone().filter_map(Clearing::decode).collect(),
            filters: texts
                .filter(|it| Clearing::decode(it).is_none())
                .map(Bytes::copy_from_slice)
                .collect(),
        }
    }
}
