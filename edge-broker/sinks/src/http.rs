//! The HTTP uplink, which posts records as InfluxDB line protocol or JSON, at least once and in
//! order.
//!
//! `poster` decides what to send, `body` and `influx` build the requests, and `server` sends them
//! and interprets the responses. One request is in flight at a time, while the records for the next
//! one are read.

mod body;
mod config;
mod headers;
mod influx;
mod omissions;
mod poster;
mod refusal;
mod resend;
mod secrets;
mod server;

use std::sync::{Arc, Mutex};

use alarm_codes::AlarmCode;
use base::background::{self, BoxFuture};
use base::lock;
use edge_site::{CursorKind, LossCause, TopicPartition};
use host::table::counted;
use smol::future::zip;
use uplink::clock::{ServerClock, await_corrections, offset_ms};
use uplink::resend::Resender;
use uplink::{Client, Kind, Problem, Shell, UplinkStatus, dead_letter};

use self::body::{Body, Builder, Layout};
pub use self::config::{HttpConfig, HttpSettings};
use self::omissions::Omissions;
use self::poster::{Action, Answer, Batch, Poster, ReadRequest};
pub use self::secrets::{webhook_path, without_webhook_path};
use self::server::Server;
pub use self::server::check;
use crate::schedule::{Fault, FaultKind, Limits, Part};
use crate::source::INLINE_BYTES_MAX;
use crate::{Context, Sink};

/// A running HTTP uplink.
pub struct Http {
    sink: Arc<Sink>,
    server: Server,
    layout: Arc<Layout>,
    omissions: Mutex<Omissions>,
}

impl Http {
    /// Starts the HTTP uplink. If the server is unreachable, it raises an alarm and retries.
    pub fn start(config: &HttpConfig, context: Context, clock: Arc<ServerClock>) -> Arc<Http> {
        let limits = Limits {
            linger_ms: config.linger_ms(),
            batch_bytes_max: config.http.request_bytes_max,
        };
        let sink = Sink::new(context, CursorKind::Http, limits, &config.link);
        let mut server = Server::new(config, &sink.shell.label, &sink.shell.meter);
        server.clock = clock;
        let http = Arc::new(Http {
            server,
            layout: Arc::new(Layout::of(&config.http)),
            omissions: Mutex::default(),
            sink: Arc::new(sink),
        });
        let running = http.clone();
        (http.sink).spawn(Box::new(move |_| Box::pin(running.clone().run())));
        http
    }

    /// Executes the poster's actions until the uplink is stopped.
    async fn run(self: Arc<Self>) {
        let (sink, mut poster) = (&self.sink, Poster::new(self.layout.records_max()));
        let mut memory = edge_site::Held::of(sink.site().memory().forwarder());
        while !sink.shell.is_stopping() {
            let action = poster.poll(&mut sink.schedule(), sink.now());
            match action {
                Action::Probe => match self.probe().await {
                    Ok(()) => sink.schedule().handle_probed(sink.now()),
                    Err(fault) => sink.schedule().handle_fault(&fault, None, sink.now()),
                },
                Action::Read(request) => {
                    let batch = self.read(request).await;
                    poster.handle_read(&mut sink.schedule(), batch, sink.now());
                }
                Action::Post(body, ahead) => {
                    memory.set(body.bytes.len() * 2);
                    let ahead = async { Some(self.read(ahead?).await) };
                    let (answer, ahead) = zip(self.post(body), ahead).await;
                    memory.set(0);
                    poster.handle_answer(&mut sink.schedule(), answer, ahead, sink.now());
                }
                Action::DeadLetter(tp, offset, reason) => {
                    let written = self.write_dead_letter(tp, offset, reason).await;
                    poster.handle_dead_letter(&mut sink.schedule(), written, sink.now());
                }
                Action::Wait(until) => sink.wait(until, Some(&self.server.closes)).await,
            }
            for part in sink.record_progress() {
                lock(&self.omissions).count(part.flaws);
            }
            smol::future::yield_now().await;
        }
    }

    async fn probe(&self) -> Result<(), Fault> {
        let before_ms = offset_ms();
        self.server.connect().await?;
        await_corrections(self.sink.site(), before_ms).await;
        Ok(())
    }

    async fn post(&self, body: Body) -> Answer {
        let before_ms = offset_ms();
        let (answer, expired) = self.server.post(body).await;
        if expired > 0 && await_corrections(self.sink.site(), before_ms).await {
            let message = "the server found messages too old, because this clock was behind";
            let remedy = "they are sent again with corrected timestamps";
            let problem = Problem::new(AlarmCode::CentralDegraded, message, remedy);
            return Answer::Failed(Fault::new(FaultKind::Other, problem));
        }
        if expired > 0 {
            let (name, messages) = (self.sink.name(), counted(expired, "message"));
            log::warn!(
                "uplink {name}: the server's retention policy has dropped {messages}, as too old \
                 or outside its write window"
            );
            (self.sink.shell.cursor).count_dropped(LossCause::Expired, None, expired);
        }
        answer
    }

    fn builder(&self, bytes_max: usize, records_max: u64) -> Builder {
        let site = self.sink.site().name();
        Builder::new(self.layout.clone(), site, bytes_max, records_max)
    }

    async fn read(&self, request: ReadRequest) -> Batch {
        let mut builder = self.builder(request.bytes_max, request.records_max);
        let mut batch = Batch::default();
        for span in request.spans {
            let part;
            builder.begin(span.tp);
            (builder, part) = (self.sink.source.read(span, request.awaits_clock, builder)).await;
            self.sink.shell.gate.pass(span.tp).await;
            let flaws = builder.take_flaws();
            match part {
                Ok(part) if part.next > span.from => batch.parts.push(Part { flaws, ..part }),
                Ok(_) => {}
                Err(unread) => batch.unread.push((span.tp, unread)),
            }
            if builder.is_full() {
                batch.is_full = true;
                break;
            }
        }
        lock(&self.omissions).add(builder.omissions());
        batch.body = if builder.bytes() <= INLINE_BYTES_MAX {
            builder.finish()
        } else {
            background::unblock(move || builder.finish()).await
        };
        batch
    }

    /// Writes the record at `offset` to the dead-letter topic.
    async fn write_dead_letter(
        &self,
        tp: TopicPartition,
        offset: i64,
        why: String,
    ) -> Result<(), String> {
        let topic = self.sink.schedule().topic_name(tp).to_owned();
        dead_letter::write(&self.sink.shell, tp, &[(offset, why.clone())]).await?;
        log::warn!(
            "{topic}[{}]@{offset} is now a dead letter: {why}",
            tp.partition
        );
        Ok(())
    }
}

impl Client for Http {
    fn shell(&self) -> &Shell {
        &self.sink.shell
    }

    fn retry(&self, topic: &str) -> bool {
        self.sink.retry(topic)
    }

    fn retry_denied(&self) {
        self.sink.retry_denied();
    }

    fn status(&self) -> UplinkStatus {
        let mut status = self.sink.status();
        let omissions = lock(&self.omissions);
        status.notes.extend(omissions.notes());
        status.alarms.extend(omissions.alarm());
        status
    }

    fn skip(&self, topic: &str, partition: u32, end: i64) {
        self.sink.schedule().handle_skip(topic, partition, end);
        self.retry(topic);
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        self.sink.flush();
        Box::pin(std::future::ready(Ok(())))
    }

    fn resender(self: Arc<Self>) -> Box<dyn Resender> {
        Box::new(resend::HttpResender::new(self))
    }
}
