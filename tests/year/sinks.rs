//! The far ends of the archive and of the HTTP uplink: just enough of S3, and a webhook.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::Value;
use test_support::http_server::{Request, Response, serve};

use crate::streams::{Reader, number_in};

pub struct Sinks {
    pub bucket: SocketAddr,
    pub webhook: SocketAddr,
    arrived: Arc<Mutex<Arrived>>,
}

#[derive(Default)]
pub struct Arrived {
    /// The offsets in each object.
    objects: BTreeMap<String, Vec<Value>>,
    /// The numbers of the messages that the oracle has not been told of.
    pub numbers: Vec<(Reader, usize)>,
}

impl Sinks {
    pub fn start() -> Sinks {
        let arrived = Arc::<Mutex<Arrived>>::default();
        let [for_bucket, for_webhook] = [arrived.clone(), arrived.clone()];
        Sinks {
            bucket: serve(move |request| for_bucket.lock().unwrap().handle_s3(&request)),
            webhook: serve(move |request| {
                let lines: Vec<Value> = serde_json::from_slice(&request.body).unwrap();
                for_webhook.lock().unwrap().add(Reader::Webhook, &lines);
                Response::of(200)
            }),
            arrived,
        }
    }

    /// Neither server answers while this is held.
    pub fn arrived(&self) -> MutexGuard<'_, Arrived> {
        self.arrived.lock().unwrap()
    }
}

impl Arrived {
    fn handle_s3(&mut self, request: &Request) -> Response {
        if request.method == "GET" {
            return match self.objects.contains_key(&request.path) {
                true => Response(206, "", vec![0x1f, 0x8b]),
                false => Response(404, "", "<Error><Code>NoSuchKey</Code></Error>".into()),
            };
        }
        let text = request.text();
        let lines = Vec::from_iter(text.lines().map(|line| line.parse::<Value>().unwrap()));
        let offsets = Vec::from_iter(lines.iter().map(|line| line["offset"].clone()));
        match self.objects.insert(request.path.clone(), offsets.clone()) {
            None => self.add(Reader::Archive, &lines),
            Some(before) => assert_eq!(before, offsets, "{} was replaced", request.path),
        }
        Response(200, "ETag: \"1\"\r\n", Vec::new())
    }

    fn add(&mut self, reader: Reader, lines: &[Value]) {
        for line in lines {
            let text = line["value"].as_str().unwrap().as_bytes();
            let start = match line["value_encoding"] == "hex" {
                true => &data_encoding::HEXLOWER.decode(&text[..40]).unwrap(),
                false => text,
            };
            self.numbers.push((reader, number_in(start).unwrap()));
        }
    }
}
