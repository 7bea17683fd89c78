//! Answers `/history/` and `/last/`, chunk by chunk as the client reads.

use std::sync::Arc;
use std::time::Duration;

use base::within;
use door::rights::{Action, Resource};
use door::{Stream, linger};
use edge_site::Pressure;
use history::{Answer, Question, Subject};

use super::request::Request;
use super::response::Response;
use super::{send, write};
use crate::codec::packet::{Limit, Reason, Violation};
use crate::hub::ANSWERS_MAX;
use crate::listener::session::lease_quota;
use crate::listener::{Admitted, PendingConnection};
use crate::protocol::RIGHTS;
use crate::session::clients::no_memory;

/// How long a request waits while all places are taken. A dashboard sends many at once.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The header that counts the messages which an answer with `every` has left out.
const WITHOUT_NUMBER: &str = "Edge-Without-Number";

const NO_RIGHT: &str = "the user needs the right $history/# or $last/#, besides that to the \
                        topics: edge-broker user set NAME --add --subscribe '$history/#' \
                        --subscribe '$last/#'";

impl PendingConnection<Stream> {
    pub(super) async fn send_stored(
        &mut self,
        subject: Subject,
        request: &Request,
        admitted: &Admitted,
    ) -> Option<()> {
        let hub = self.hub.clone();
        let begun = async {
            let question = self.check_question(subject, request, admitted)?;
            let quota = lease_quota(&hub, admitted).await?;
            let place = within(WAIT_MAX, hub.answers.acquire()).await;
            let place = place.ok_or_else(|| {
                let text = format!("{ANSWERS_MAX} answers are being sent already: ask again");
                Response::text(503, &text)
            })?;
            let (format, access) = (question.format(), admitted.access.clone());
            let may_read = Arc::new(move |it: Resource<'_>| access.allows(Action::Read, it));
            let answer = Answer::open(&hub.history, question, may_read).await;
            let answer = answer.map_err(|stopping| Response::text(503, &stopping))?;
            Ok::<_, Response>((answer, format, (quota, place)))
        };
        let (mut answer, format, held) = match begun.await {
            Ok(begun) => begun,
            Err(refusal) => {
                return send(&hub, &mut self.stream, refusal.for_origin(&request.origin)).await;
            }
        };
        // A client tells by the last chunk that the answer is whole. HTTP/1.0 has no chunks.
        let is_chunked = !request.is_http_1_0;
        let framing = if is_chunked {
            "Transfer-Encoding: chunked\r\n"
        } else {
            ""
        };
        let mut headers = framing.to_owned();
        if let Some(count) = answer.summarise().await {
            headers += &format!("{WITHOUT_NUMBER}: {count}\r\n");
            headers += &format!("Access-Control-Expose-Headers: {WITHOUT_NUMBER}\r\n");
        }
        let head = Response::text(200, &"").for_origin(&request.origin);
        let mut out = head.head_with(format.content_type(), &headers).into_bytes();
        while let Some(chunk) = answer.next_chunk().await.ok()? {
            if is_chunked && !chunk.is_empty() {
                out.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
                out.extend_from_slice(&chunk);
                out.extend_from_slice(b"\r\n");
            } else {
                out.extend_from_slice(&chunk);
            }
            drop(chunk);
            write(&mut self.stream, &std::mem::take(&mut out)).await?;
        }
        if is_chunked {
            write(&mut self.stream, b"0\r\n\r\n").await?;
        }
        drop((answer, held));
        linger(&mut self.stream, b"").await;
        Some(())
    }

    fn check_question(
        &self,
        subject: Subject,
        request: &Request,
        admitted: &Admitted,
    ) -> Result<Question, Response> {
        let parsed = Question::parse(
            subject,
            &request.topic,
            &request.properties,
            base::wall_ms(),
        );
        let question = parsed.map_err(|text| Response::text(400, &text))?;
        let (access, filter) = (&admitted.access, question.filter().as_bytes());
        let is_allowed = access.user().is_some()
            && access.allows(Action::Read, Resource::History(question.right().as_bytes()))
            && access.allows(Action::Read, Resource::PartOf(filter));
        let violation = if !is_allowed {
            Violation::new(Reason::NOT_AUTHORIZED, NO_RIGHT).by(Limit::of(RIGHTS))
        } else if self.hub.site.memory().pressure() >= Pressure::ShedQos0 {
            no_memory()
        } else {
            return Ok(question);
        };
        if let Some(sender) = &admitted.sender {
            self.log_refused(sender, &admitted.connect, &violation);
        }
        Err(violation.into())
    }
}
