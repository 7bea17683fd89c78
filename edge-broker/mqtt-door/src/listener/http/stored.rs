//! Answers `/history/` and `/last/`, chunk by chunk as the client reads.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::within;
use bytes::BytesMut;
use door::accounts::Access;
use door::rights::{Action, Resource};
use door::{Stream, linger};
use edge_site::Pressure;
use history::{Answer, Question, Stopping, Subject, Unanswered};
use smol::future::{or, yield_now};
use smol::io::{ReadHalf, WriteHalf, split};

use super::request::Request;
use super::response::Response;
use super::{send, write};
use crate::codec::packet::{Limit, Reason, Violation};
use crate::connection::read_some;
use crate::hub::Hub;
use crate::listener::session::lease_quota;
use crate::listener::{Admitted, PendingConnection};
use crate::places::{Claim, Holder};
use crate::protocol::RIGHTS;
use crate::session::clients::no_memory;

/// How long a request waits while its user has no place. A dashboard sends many at once.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A client that closes its side this soon after its request may still read, as netcat does.
const HALF_CLOSE_TIME: Duration = Duration::from_secs(1);

/// The header that counts the messages which an answer with `every` has left out.
const WITHOUT_NUMBER: &str = "Edge-Without-Number";

const NO_RIGHT: &str = "the user needs the right $history/# or $last/#, besides that to the \
                        topics: edge-broker user set NAME --add --subscribe '$history/#' \
                        --subscribe '$last/#'";

const RIGHTS_CHANGED: &str = "the user's login or rights have changed";

const NO_PLACE: &str = "the user has its share of the answers that are sent at once: ask again";

/// How a request ends.
enum Outcome {
    Whole,
    Refused(Response),
    /// The client has left, or the answer cannot go on. It then lacks its last chunk.
    BrokenOff,
}

/// What is needed to answer a valid request.
struct Asked<'a> {
    hub: &'a Hub,
    request: &'a Request,
    question: Question,
    access: Access,
}

impl Asked<'_> {
    /// Whether the login still holds, and has the right to the question.
    fn is_still_allowed(&mut self) -> bool {
        self.access.is_current() || self.access.renew() && may_ask(&self.access, &self.question)
    }

    /// Waits for a place, and does all that can still lead to a refusal. Returns the head, too.
    async fn begin(&mut self, claim: &Claim) -> Result<(Answer, String), Response> {
        let placed = within(WAIT_MAX, poll_fn(|cx| claim.poll_place(cx))).await;
        placed.ok_or_else(|| Response::text(503, &NO_PLACE))?;
        let access = self.access.clone();
        let may_read = Arc::new(move |it: Resource<'_>| access.allows(Action::Read, it));
        let answer = Answer::open(&self.hub.history, self.question.clone(), may_read).await;
        let mut answer = answer.map_err(|stopping| Response::text(503, &stopping))?;
        let without_number = answer.summarise().await.map_err(|why| match why {
            Unanswered::TooLarge(text) => Response::text(400, &text),
            Unanswered::NoMemory => no_memory().into(),
            Unanswered::Stopping => Response::text(503, &Stopping),
        })?;
        if !self.is_still_allowed() {
            return Err(Response::text(403, &RIGHTS_CHANGED));
        }
        let mut headers = String::new();
        if self.is_chunked() {
            headers += "Transfer-Encoding: chunked\r\n";
        }
        if let Some(count) = without_number {
            headers += &format!("{WITHOUT_NUMBER}: {count}\r\n");
            headers += &format!("Access-Control-Expose-Headers: {WITHOUT_NUMBER}\r\n");
        }
        let response = Response::text(200, &"").for_origin(&self.request.origin);
        let head = response.head_with(self.question.format().content_type(), &headers);
        Ok((answer, head))
    }

    /// A client tells by the last chunk that the answer is whole. HTTP/1.0 has no chunks.
    fn is_chunked(&self) -> bool {
        !self.request.is_http_1_0
    }

    async fn answer(mut self, claim: &Claim, mut output: WriteHalf<&mut Stream>) -> Outcome {
        match self.begin(claim).await {
            Ok((answer, head)) => {
                let sent = self.send_rows(answer, head, &mut output).await;
                sent.map_or(Outcome::BrokenOff, |()| Outcome::Whole)
            }
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    async fn send_rows(
        &mut self,
        mut answer: Answer,
        head: String,
        output: &mut WriteHalf<&mut Stream>,
    ) -> Option<()> {
        let mut out = head.into_bytes();
        while let Some(chunk) = answer.next_chunk().await.ok()? {
            // Without the right, messages were left out, and the answer would only look whole.
            if !self.is_still_allowed() {
                return None;
            }
            if self.is_chunked() && !chunk.is_empty() {
                out.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
                out.extend_from_slice(&chunk);
                out.extend_from_slice(b"\r\n");
            } else {
                out.extend_from_slice(&chunk);
            }
            drop(chunk);
            write(output, &std::mem::take(&mut out)).await?;
        }
        if self.is_chunked() {
            write(output, b"0\r\n\r\n").await?;
        }
        Some(())
    }
}

fn may_ask(access: &Access, question: &Question) -> bool {
    access.user().is_some()
        && access.allows(Action::Read, Resource::History(question.right().as_bytes()))
        && access.allows(Action::Read, Resource::PartOf(question.filter().as_bytes()))
}

/// Returns when the client has left. One that has closed its side right after the request cannot
/// be told from one that has left, so it is served until another request needs a place.
async fn await_leaving(claim: &Claim, mut input: ReadHalf<&mut Stream>) -> Outcome {
    let begun = Instant::now();
    loop {
        match read_some(&mut input, &mut BytesMut::new()).await {
            Ok(1..) => yield_now().await,
            Ok(0) if begun.elapsed() < HALF_CLOSE_TIME => {
                poll_fn(|cx| claim.poll_wanted(cx)).await;
                return Outcome::BrokenOff;
            }
            Ok(0) | Err(_) => return Outcome::BrokenOff,
        }
    }
}

impl PendingConnection<Stream> {
    pub(super) async fn send_stored(
        &mut self,
        subject: Subject,
        request: &Request,
        admitted: &Admitted,
    ) -> Option<()> {
        let outcome = self.answer(subject, request, admitted).await;
        match outcome.unwrap_or_else(Outcome::Refused) {
            Outcome::Whole => {
                linger(&mut self.stream, b"").await;
                Some(())
            }
            Outcome::Refused(refusal) => {
                let response = refusal.for_origin(&request.origin);
                send(&self.hub, &mut self.stream, response).await
            }
            Outcome::BrokenOff => None,
        }
    }

    /// Holds a place for as long as the answer is being sent and the client is there.
    async fn answer(
        &mut self,
        subject: Subject,
        request: &Request,
        admitted: &Admitted,
    ) -> Result<Outcome, Response> {
        let asked = Asked {
            question: self.check_question(subject, request, admitted)?,
            hub: &self.hub,
            request,
            access: admitted.access.clone(),
        };
        let _quota = lease_quota(&self.hub, admitted).await?;
        let holder = Holder::of(Some(&admitted.access), &admitted.client_id);
        let claim = self.hub.answers.claim(holder);
        let (input, output) = split(&mut self.stream);
        Ok(or(await_leaving(&claim, input), asked.answer(&claim, output)).await)
    }

    fn check_question(
        &self,
        subject: Subject,
        request: &Request,
        admitted: &Admitted,
    ) -> Result<Question, Response> {
        let (filter, fields) = (&request.topic, &request.properties);
        let parsed = Question::parse(subject, filter, fields, base::wall_ms());
        let question = parsed.map_err(|text| Response::text(400, &text))?;
        let violation = if !may_ask(&admitted.access, &question) {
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
