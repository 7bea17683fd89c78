//! A real Kafka as referee of a pair: two gateways ask it at the same time, over a link that stalls
//! and breaks.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use cloud_sync::{CentralConfig, CentralReferee, Mechanism, RefereeError};
use edge_site::referee::{Intent, Line, RefereeRequest};
use fastrand::Rng;
use smol::block_on;

use crate::forwarding::versions;
use crate::shared_kafka::shared_kafka;
use test_support::kafka::{Kafka, PASSWORD, USER};
use test_support::raw_kafka::{Client, topics::deleting};
use test_support::relay::Link;
use test_support::{eventually, proved, scratch, setting};

const SITE: u128 = 0x5173_0000_0000_0000_0000_0000_0000_0007;

/// Everything that one gateway heard.
#[derive(Default)]
struct Heard {
    lines: Vec<Line>,
    took: Vec<Duration>,
    unanswered: usize,
}

fn central(address: &str) -> CentralConfig {
    CentralConfig {
        bootstrap: vec![address.to_owned()],
        ..CentralConfig::default()
    }
}

/// A gateway that wants to go on alone, and takes the other one back as soon as it may.
fn contend(me: u64, referee: &CentralReferee, until: Instant, mut rng: Rng) -> Heard {
    let mut heard = Heard::default();
    let mut line = Line::default();
    while Instant::now() < until {
        let intent = match line.alone {
            Some(alone) if alone == me => Intent::Both,
            _ => Intent::Alone,
        };
        let request = RefereeRequest {
            who: me,
            generation: line.generation,
            wish: intent,
        };
        let begun = Instant::now();
        match block_on(referee.ask(request)) {
            Ok(answer) => {
                heard.took.push(begun.elapsed());
                heard.lines.push(answer);
                line = answer;
            }
            Err(_) => heard.unanswered += 1,
        }
        std::thread::sleep(Duration::from_millis(rng.u64(..60)));
    }
    heard
}

/// The lines that were committed, in order.
fn written(kafka: &Kafka) -> Vec<Line> {
    let line = |text: &str| {
        let words: Vec<&str> = text.split(' ').collect();
        Line {
            generation: words[1].parse().unwrap(),
            alone: words.get(3).map(|who| who.parse().unwrap()),
        }
    };
    let records = kafka.read("edge-site");
    let ours = records.iter().filter(|r| r.key == Some(SITE.to_string()));
    ours.map(|record| line(&record.payload)).collect()
}

fn median_ms(took: &mut [Duration]) -> f64 {
    took.sort();
    took[took.len() / 2].as_secs_f64() * 1000.0
}

/// One request after the other without trouble, each a change.
fn undisturbed_ms(config: &CentralConfig) -> f64 {
    let referee = CentralReferee::new(config, 1);
    let mut took = Vec::new();
    for generation in 0..100 {
        let intent = [Intent::Alone, Intent::Both][generation as usize % 2];
        let request = RefereeRequest {
            who: 1,
            generation,
            wish: intent,
        };
        let begun = Instant::now();
        let answer = block_on(referee.ask(request)).unwrap();
        took.push(begun.elapsed());
        assert_eq!(answer.generation, generation + 1);
    }
    median_ms(&mut took)
}

#[test]
fn central_names_one_of_two_gateways_at_a_time() {
    let kafka = shared_kafka();
    let direct = central(&kafka.address());
    block_on(CentralReferee::new(&direct, SITE).probe()).unwrap();

    let seed = setting("EDGE_SEED", fastrand::u64(..));
    println!("EDGE_SEED={seed}");
    let mut rng = Rng::with_seed(seed);
    let relay = kafka.relay(Link::Bad(rng.fork()));
    let until = Instant::now() + Duration::from_secs(setting("EDGE_REFEREE_S", 20));
    let gateways = [1, 2].map(|me| {
        let bad = central(&relay.address.to_string());
        let referee = CentralReferee::new(&bad, SITE).with_deadline(Duration::from_secs(2));
        let rng = rng.fork();
        std::thread::spawn(move || (contend(me, &referee, until, rng), referee))
    });
    // Only once both have stopped: the last request of one may change what the other has read.
    let [(first, one), (second, other)] = gateways.map(|gateway| gateway.join().unwrap());
    let heard = [first, second];
    let ends = [one, other].map(|referee| {
        let time = Duration::from_secs(60);
        eventually("an answer", time, || block_on(referee.read()).ok())
    });
    // Ends what a lost connection has left open.
    block_on(CentralReferee::new(&direct, SITE).probe()).unwrap();

    let written = written(&kafka);
    let generations: Vec<u64> = written.iter().map(|line| line.generation).collect();
    let each_once: Vec<u64> = (1..=written.len() as u64).collect();
    assert_eq!(generations, each_once, "each change is written once");
    for line in heard.iter().flat_map(|heard| &heard.lines) {
        let there = match line.generation {
            0 => Line::default(),
            change => written[change as usize - 1],
        };
        assert_eq!(*line, there, "nobody was told anything else");
    }
    for heard in &heard {
        let in_order = heard.lines.is_sorted_by_key(|line| line.generation);
        assert!(in_order, "no line comes back: {:?}", heard.lines);
    }
    let last = *written.last().unwrap();
    assert_eq!(ends, [last, last], "both end with the same line");
    let wins = |me| written.iter().filter(|line| line.alone == Some(me)).count();
    assert!(wins(1) > 0 && wins(2) > 0, "both had their turn");

    let unanswered: usize = heard.iter().map(|heard| heard.unanswered).sum();
    let mut took: Vec<Duration> = heard.into_iter().flat_map(|heard| heard.took).collect();
    proved!(
        "Kafka as referee of two gateways over a link that stalls and breaks: {} requests, {} \
         without answer, {} changes, each written once; p50 {:.0} ms, undisturbed {:.0} ms",
        took.len() + unanswered,
        unanswered,
        written.len(),
        median_ms(&mut took),
        undisturbed_ms(&direct)
    );
}

/// The new topic is as long as the old one, so only its identity tells that it has to be read.
#[test]
fn a_line_that_central_no_longer_has_is_not_believed() {
    let kafka = shared_kafka();
    let [first, second] = [(); 2].map(|()| CentralReferee::new(&central(&kafka.address()), SITE));
    let alone = |referee: &CentralReferee, who| {
        let request = RefereeRequest {
            generation: 0,
            who,
            wish: Intent::Alone,
        };
        eventually("an answer", Duration::from_secs(120), || {
            block_on(referee.ask(request)).ok()
        })
        .alone
    };
    assert_eq!([alone(&first, 1), alone(&first, 1)], [Some(1); 2]);
    Client::connect(kafka.door).ask(5, &deleting("edge-site"));
    eventually("the topic is gone", Duration::from_secs(120), || {
        (!kafka.topics().contains(&"edge-site".into())).then_some(())
    });
    assert_eq!([alone(&second, 2), alone(&first, 1)], [Some(2); 2]);
}

/// `site join` shows the error and its remedy; whoever follows them gets there.
#[test]
fn each_right_that_central_withholds_is_named_with_its_remedy() {
    let scratch = scratch();
    let dir = scratch.path().join("kafka");
    let (mut kafka, door) = Kafka::start_guarded(&dir, &versions()[0]);
    kafka.kill();
    let config = OpenOptions::new()
        .append(true)
        .open(dir.join("server.properties"));
    config.unwrap().write_all(RIGHTS.as_bytes()).unwrap();
    kafka.resume();

    let password = scratch.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    std::fs::set_permissions(&password, PermissionsExt::from_mode(0o600)).unwrap();
    let mut config = central(&door.address);
    config.tls.enabled = true;
    config.tls.ca_file = door.certificate.to_str().unwrap().to_owned();
    config.sasl.mechanism = Mechanism::ScramSha256;
    config.sasl.user = USER.to_owned();
    config.sasl.password_file = password.to_str().unwrap().to_owned();
    let referee = CentralReferee::new(&config, SITE);
    let lacks = |remedy: &str| {
        let error = block_on(referee.probe()).unwrap_err();
        assert!(matches!(error, RefereeError::Refused { .. }), "{error:?}");
        assert!(error.hint().contains(remedy), "{error:?}");
    };
    lacks("Describe, Read and Write on this topic");
    grant(
        &kafka,
        "--topic edge-site --operation Read --operation Write",
    );
    lacks("create it there");
    kafka.create_topic("edge-site", 1, &["cleanup.policy=delete"]);
    lacks("Write and Describe on transactional ids that begin with edge.");
    let ids = "--transactional-id edge. --resource-pattern-type prefixed";
    grant(&kafka, &format!("{ids} --operation Write"));
    grant(&kafka, "--topic edge-site --operation DescribeConfigs");
    lacks("cleanup.policy=compact");
    kafka.alter_topic("edge-site", "cleanup.policy=compact");
    block_on(referee.probe()).unwrap();
}

/// Everybody at the open doors may do everything, others what they are granted.
const RIGHTS: &str = "
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
";

fn grant(kafka: &Kafka, what: &str) {
    let args = format!("--add --allow-principal User:{USER} {what}");
    kafka.tool("org.apache.kafka.tools.AclCommand", &args);
}
