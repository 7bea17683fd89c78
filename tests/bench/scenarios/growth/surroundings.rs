//! The things of which a gateway may have many, each kind up to what its setting allows.

use std::any::Any;
use std::fmt::Write;
use std::path::Path;

use test_support::gateway::Gateway;
use test_support::mqtt::{Client, Hello};
use test_support::raw_kafka::groups::Member;

/// Things of one kind.
pub struct Surroundings {
    pub name: &'static str,
    /// The larger of the two numbers.
    pub count: usize,
    /// The configuration for so many, whose files go into the folder.
    pub config: fn(usize, &Path) -> String,
    /// Makes so many, and returns the connections that have to stay open.
    pub make: fn(&Gateway, usize) -> Box<dyn Any>,
}

const NOTHING: Surroundings = Surroundings {
    name: "",
    count: 0,
    config: |_, _| String::new(),
    make: |_, _| Box::new(()),
};

pub const TOPICS: Surroundings = Surroundings {
    name: "topics",
    count: 990,
    make: |gateway, count| {
        let mut client = gateway.kafka();
        (0..count).for_each(|n| _ = client.create(&format!("topic-{n}"), 1, &[]));
        Box::new(())
    },
    ..NOTHING
};

pub const ROUTES: Surroundings = Surroundings {
    name: "routes",
    count: 1000,
    config: |count, _| {
        lines(count, |n| {
            format!("[[route]]\nfilter = 'line{n}/#'\ntopic = 'lines'")
        })
    },
    ..NOTHING
};

pub const ACL: Surroundings = Surroundings {
    name: "lines of ACL",
    count: 20_000,
    config: |count, folder| {
        let rules = lines(count, |n| format!("topic plant/dev{n}/#")) + "topic work/#\n";
        std::fs::write(folder.join("acl"), rules).expect("an ACL file");
        format!("[mqtt]\nacl_file = {:?}\n", folder.join("acl"))
    },
    ..NOTHING
};

pub const CONNECTIONS: Surroundings = Surroundings {
    name: "MQTT connections",
    count: 9000,
    make: |gateway, count| {
        let connect = |n| gateway.subscriber(&quiet(n), &format!("cmd/{n}"), 1);
        Box::new((0..count).map(connect).collect::<Vec<_>>())
    },
    ..NOTHING
};

pub const SESSIONS: Surroundings = Surroundings {
    name: "absent sessions",
    count: 20_000,
    make: |gateway, count| absent(gateway, count, |n| format!("cmd/{n}")),
    ..NOTHING
};

/// They share their filter with the clients of [`super::jobs::fetch`].
pub const ABSENT: Surroundings = Surroundings {
    name: "absent sessions with that filter",
    count: 20_000,
    make: |gateway, count| {
        absent(gateway, count, |_| "news/#".to_owned());
        let topics = (0..1000).map(|n| format!("news/{n}"));
        publish_all(&mut gateway.connect(&Hello::v3("news")), topics, false);
        Box::new(())
    },
    ..NOTHING
};

pub const FILTERS: Surroundings = Surroundings {
    name: "filters of one session",
    count: 20_000,
    make: |gateway, count| subscribed(gateway, "+", count),
    ..NOTHING
};

/// None of them can match a message of the topic `work`.
pub const OTHER_FILTERS: Surroundings = Surroundings {
    name: "filters for other topics",
    count: 20_000,
    config: |_, _| "[[route]]\nfilter = 'work/#'\ntopic = 'work'\n".to_owned(),
    make: |gateway, count| subscribed(gateway, "cmd", count),
};

pub const QUEUED: Surroundings = Surroundings {
    name: "messages queued for a session",
    count: 900_000,
    make: |gateway, count| {
        absent(gateway, 1, |_| "#".to_owned());
        let topics = (0..count).map(|n| format!("plant/dev{}", n % 100));
        publish_all(&mut gateway.connect(&Hello::v3("plant")), topics, false);
        Box::new(())
    },
    ..NOTHING
};

pub const RETAINED: Surroundings = Surroundings {
    name: "retained topics",
    count: 200_000,
    make: |gateway, count| {
        let topics = (0..count).map(|n| format!("hall{}/dev{}/value{}", n % 2, n / 10, n % 10));
        publish_all(&mut gateway.connect(&Hello::v3("plant")), topics, true);
        Box::new(())
    },
    ..NOTHING
};

pub const KAFKA_CONNECTIONS: Surroundings = Surroundings {
    name: "Kafka connections",
    count: 3900,
    make: |gateway, count| {
        let connect = |_| {
            let mut client = gateway.kafka();
            client.ask(12, &test_support::raw_kafka::topics::metadata_of("mqtt"));
            client
        };
        Box::new((0..count).map(connect).collect::<Vec<_>>())
    },
    ..NOTHING
};

pub const GROUPS: Surroundings = Surroundings {
    name: "consumer groups",
    count: 1000,
    make: |gateway, count| {
        let mut client = gateway.kafka();
        client.create("orders", 1, &[]);
        for n in 0..count {
            client.commit(&Member::outside(&format!("group-{n}")).committing("orders", 0, ""));
        }
        Box::new(())
    },
    ..NOTHING
};

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).fold(String::new(), |mut all, n| {
        _ = writeln!(all, "{}", line(n));
        all
    })
}

/// A client that need not send anything while it is measured.
pub fn quiet(number: usize) -> Hello {
    Hello {
        keep_alive_s: 600,
        ..Hello::v3(&format!("device-{number}"))
    }
}

fn subscribed(gateway: &Gateway, first_level: &str, count: usize) -> Box<dyn Any> {
    let mut client = gateway.connect(&quiet(0).persistent());
    let filters: Vec<_> = (0..count)
        .map(|n| format!("{first_level}/dev{n}/#"))
        .collect();
    let filters: Vec<_> = filters.iter().map(|filter| (&**filter, 1)).collect();
    filters
        .chunks(100)
        .for_each(|some| _ = client.subscribe(some));
    Box::new(client)
}

fn absent(gateway: &Gateway, count: usize, filter: impl Fn(usize) -> String) -> Box<dyn Any> {
    for n in 0..count {
        let client = gateway.subscriber(&quiet(n).persistent(), &filter(n), 1);
        client.disconnect();
    }
    Box::new(())
}

/// Publishes to each topic at QoS 1, fifty at a time.
pub fn publish_all(client: &mut Client, topics: impl Iterator<Item = String>, retain: bool) {
    for some in topics.collect::<Vec<_>>().chunks(50) {
        for topic in some {
            client.publish(topic, b"21.5", 1, retain);
        }
        some.iter().for_each(|_| _ = client.puback());
    }
}
