//! Rights against a second opinion: topics are counted out instead of filters compared.

use super::*;

impl Rights {
    pub(crate) fn may_publish(&self, topic: &[u8]) -> bool {
        self.allows(Action::Write, Resource::Topic(topic))
    }

    pub(crate) fn may_read(&self, topic: &[u8]) -> bool {
        self.allows(Action::Read, Resource::Topic(topic))
    }

    fn may_subscribe(&self, filter: &[u8]) -> bool {
        self.are_silent || self.allows(Action::Read, Resource::Filter(filter))
    }
}

/// `z` stands in no rule, so it shows what a wildcard matches beside the names.
const LEVELS: [&str; 5] = ["a", "n", "z", "", "$s"];
const NAMES: [&str; 8] = ["a", "n", "", "+", "#", "a/n", "n+", "$s"];

struct Case {
    user: Option<&'static str>,
    client_id: &'static str,
    dollar: Dollar,
    rules: Rules,
}

impl Case {
    fn random(random: &mut fastrand::Rng) -> Case {
        let some = random.u8(..4) > 0;
        let user = some.then(|| NAMES[random.usize(..NAMES.len())]);
        let client_id = NAMES[random.usize(..NAMES.len())];
        let dollar = if random.bool() {
            Dollar::Included
        } else {
            Dollar::Named
        };
        let mut filters = |count_max| {
            let count = random.usize(..=count_max);
            (0..count).map(|_| filter(random, true)).collect()
        };
        let rules = Rules {
            publish: filters(3),
            subscribe: filters(3),
            deny_publish: filters(1),
            deny_subscribe: filters(1),
        };
        Case {
            user,
            client_id,
            dollar,
            rules,
        }
    }

    fn rights(&self) -> Rights {
        let mut rights = Rights::new(self.user, self.client_id, false);
        rights.add(&self.rules, self.dollar);
        rights
    }

    /// The rule with the client's names; none where it means nothing for this client.
    fn meant(&self, filter: &str, is_denial: bool) -> Option<String> {
        let names = [("%u", self.user), ("%c", Some(self.client_id))];
        let mut meant = filter.to_owned();
        for (place, name) in names
            .into_iter()
            .filter(|(place, _)| filter.contains(place))
        {
            let name = name?;
            let is_dangerous = name.is_empty() || name.contains(['+', '#', '/', '$']);
            if is_dangerous && !is_denial {
                return None;
            }
            meant = meant.replace(place, name);
        }
        Some(meant)
    }

    fn matches(&self, rule: &str, topic: &str) -> bool {
        let skips = self.dollar == Dollar::Named && rule.starts_with(['+', '#']);
        !(skips && topic.starts_with('$')) && matches(&split(rule), &split(topic))
    }

    fn allows(&self, allowed: &[String], denied: &[String], topic: &str) -> bool {
        let some = |rules: &[String], is_denial| {
            let mut rules = rules.iter().filter_map(|rule| self.meant(rule, is_denial));
            rules.any(|rule| self.matches(&rule, topic))
        };
        some(allowed, false) && !some(denied, true)
    }

    /// One rule has to allow every topic that the filter can match; none may deny them all.
    fn grants(&self, filter: &str, topics: &[String]) -> bool {
        let levels = split(filter);
        let fits = |topic: &&String| {
            let skips = filter.starts_with(['+', '#']) && topic.starts_with('$');
            !skips && matches(&levels, &split(topic))
        };
        let wanted: Vec<&String> = topics.iter().filter(fits).collect();
        let some = |rules: &[String], is_denial| {
            let mut rules = rules.iter().filter_map(|rule| self.meant(rule, is_denial));
            rules.any(|rule| wanted.iter().all(|topic| self.matches(&rule, topic)))
        };
        some(&self.rules.subscribe, false) && !some(&self.rules.deny_subscribe, true)
    }
}

/// Up to three levels, perhaps with `#` behind them.
fn filter(random: &mut fastrand::Rng, is_rule: bool) -> String {
    loop {
        let places: &[&str] = if is_rule {
            &["a", "n", "", "+", "+", "%u", "%c", "$s"]
        } else {
            &["a", "n", "", "+", "+", "$s"]
        };
        let count = random.usize(..=3);
        let mut levels: Vec<&str> = (0..count)
            .map(|_| places[random.usize(..places.len())])
            .collect();
        if random.bool() || levels.is_empty() {
            levels.push("#");
        }
        let filter = levels.join("/");
        if !filter.is_empty() {
            return filter;
        }
    }
}

fn split(text: &str) -> Vec<&str> {
    text.split('/').collect()
}

fn matches(filter: &[&str], topic: &[&str]) -> bool {
    match (filter, topic) {
        (["#", ..], _) | ([], []) => true,
        ([one, filter @ ..], [other, topic @ ..]) => {
            (*one == "+" || one == other) && matches(filter, topic)
        }
        _ => false,
    }
}

/// Every topic of up to four levels, the empty one too.
fn all_topics() -> Vec<String> {
    let mut topics = Vec::new();
    let mut longest = LEVELS.map(str::to_owned).to_vec();
    for _ in 0..4 {
        let longer = longest
            .iter()
            .flat_map(|topic| LEVELS.map(|level| format!("{topic}/{level}")));
        let longer = longer.collect();
        topics.append(&mut longest);
        longest = longer;
    }
    topics
}

#[test]
fn rules_mean_what_counting_out_the_topics_says() {
    let topics = all_topics();
    let mut random = fastrand::Rng::with_seed(7);
    let mut granted = 0;
    for number in 0..10_000 {
        let case = Case::random(&mut random);
        let (rights, rules) = (case.rights(), &case.rules);
        let topic = &topics[random.usize(..topics.len())];
        let filter = filter(&mut random, false);
        let found = [
            rights.may_publish(topic.as_bytes()),
            rights.may_read(topic.as_bytes()),
            rights.may_subscribe(filter.as_bytes()),
        ];
        let expected = [
            case.allows(&rules.publish, &rules.deny_publish, topic),
            case.allows(&rules.subscribe, &rules.deny_subscribe, topic),
            case.grants(&filter, &topics),
        ];
        let (user, client_id) = (case.user, case.client_id);
        assert_eq!(
            found, expected,
            "case {number}: {topic:?} {filter:?} by {user:?} {client_id:?}: {rules:?} {:?}",
            case.dollar
        );
        granted += usize::from(found[2]);
    }
    assert!((500..9_500).contains(&granted), "{granted}");
}

fn rights(user: &str, client_id: &str, allowed: &[&str], denied: &[&str]) -> Rights {
    let texts = |list: &[&str]| list.iter().map(ToString::to_string).collect::<Vec<_>>();
    let mut rights = Rights::new(Some(user), client_id, false);
    let rules = Rules {
        publish: texts(allowed),
        subscribe: texts(allowed),
        deny_publish: texts(denied),
        deny_subscribe: texts(denied),
    };
    rights.add(&rules, Dollar::Included);
    rights
}

/// CVE-2017-7650: a client called `#` read the topics of all.
#[test]
fn a_name_with_a_wildcard_gives_no_rights() {
    for name in ["+", "#", "press-7/x", "", "$SYS"] {
        let rights = rights(name, name, &["dev/%u/#", "%c/#"], &[]);
        for topic in ["dev/press-7/x", "press-7/x", "$SYS/x", "/x"] {
            assert!(!rights.may_read(topic.as_bytes()), "{name} reads {topic}");
            assert!(
                !rights.may_publish(topic.as_bytes()),
                "{name} writes {topic}"
            );
            assert!(!rights.may_subscribe(topic.as_bytes()), "{name} {topic}");
        }
        assert!(!rights.may_subscribe(b"dev/+/x"));
    }
}

#[test]
fn a_part_that_is_denied_is_left_out_of_a_subscription() {
    let rights = rights("anna", "c", &["plant/#"], &["plant/+/secret/#"]);
    assert!(rights.may_subscribe(b"plant/#"));
    assert!(rights.may_read(b"plant/press/temp"));
    assert!(!rights.may_read(b"plant/press/secret"));
    assert!(!rights.may_subscribe(b"plant/press/secret/#"));
    assert!(!rights.may_subscribe(b"#"));
}

#[test]
fn nobody_writes_the_state_of_the_broker_or_sees_its_own_topics() {
    let rights = rights("anna", "c", &["#"], &[]);
    assert!(rights.reads_all() && rights.writes_all());
    let may = |topic: &str| {
        [
            rights.may_publish(topic.as_bytes()),
            rights.may_read(topic.as_bytes()),
        ]
    };
    assert_eq!(may("$SYS/broker/uptime"), [false, true]);
    assert_eq!(may("$SYS/broker/connection/north/state"), [true, true]);
    assert_eq!(may("$aws/things/7"), [true, true]);
    assert_eq!(may("_users"), [true, true]);
    assert_eq!(may("_homie/light"), [true, true]);
}

#[test]
fn not_permitted_are_granted_where_messages_are_filtered() {
    let mut rights = Rights::new(Some("anna"), "c", true);
    assert!(rights.may_subscribe(b"#") && !rights.may_read(b"a"));
    let subscribe = vec!["a".to_owned()];
    let rules = Rules {
        subscribe,
        ..Rules::default()
    };
    rights.add(&rules, Dollar::Named);
    assert!(rights.may_subscribe(b"#") && rights.may_read(b"a") && !rights.may_read(b"b"));
}

#[test]
fn names_of_kafka_resources_are_allowed_by_filters_and_by_patterns() {
    let list = |all: &[&str]| all.iter().map(|one| (*one).to_owned()).collect();
    let rules = Rules {
        publish: list(&["$kafka/topic/%u-*", "*"]),
        subscribe: list(&["#"]),
        deny_subscribe: list(&["$kafka/topic/pay*", "staff/#"]),
        ..Rules::default()
    };
    let mut rights = Rights::new(Some("app"), "", false);
    rights.add(&rules, Dollar::Included);
    let allows = |action, topic| rights.allows(action, Resource::KafkaTopic(topic, &Vec::new));
    assert!(allows(Action::Write, "app-changelog") && !allows(Action::Write, "orders"));
    assert!(allows(Action::Read, "orders") && !allows(Action::Read, "payments"));
    let reads_all_of = |filter| rights.allows(Action::Read, Resource::Records(filter));
    assert!(!reads_all_of(b"#") && reads_all_of(b"plant/#"));
}

#[test]
fn a_level_of_the_dashboard_needs_a_user_and_a_rule_that_names_it() {
    let views = |user, allowed: &str, denied: &str| {
        let list = |all: &str| all.split_whitespace().map(str::to_owned).collect();
        let rules = Rules {
            subscribe: list(allowed),
            deny_subscribe: list(denied),
            ..Rules::default()
        };
        let mut rights = Rights::new(user, "$admin", true);
        rights.add(&rules, Dollar::Included);
        rights.allows(Action::Read, Resource::Admin("$admin/view"))
    };
    for allowed in ["$admin/view", "$admin/#", "$admin/+", "# $admin/view"] {
        assert!(views(Some("anna"), allowed, "plant/#"), "{allowed}");
        assert!(!views(Some("anna"), allowed, "$admin/view"), "{allowed}");
        assert!(!views(None, allowed, ""), "{allowed}");
    }
    for allowed in ["", "#", "+/#", "+/view", "$*", "%c/#", "$admin/act"] {
        assert!(!views(Some("anna"), allowed, ""), "{allowed}");
    }
}
