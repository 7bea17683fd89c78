//! Payloads as devices send them mean the same to a rule, to history, to a chart and to InfluxDB.

use serde_json::{Value, json};
use test_support::clock::wall_ms;
use test_support::gateway::{Gateway, Setup};
use test_support::history::Asker;
use test_support::influx::Influx;
use test_support::page::Tab;
use test_support::{assert_contains, wait_until};

use crate::{TIME, publish, uplink};

/// What the field `t` of a payload is, or the whole payload if it is bare.
#[derive(Clone, Copy)]
enum Meaning {
    /// A number to all.
    Number(f64),
    /// A number to all but rules, which read no line protocol.
    Line(f64),
    /// A number to history and charts. Rules and InfluxDB keep its type.
    Text(f64, &'static str),
    /// A failed reading. Only InfluxDB has it, as a text.
    Failed(&'static str),
}

use Meaning::{Failed, Line, Number, Text};

const BARE: &[(&[u8], Meaning)] = &[
    (b"3.5", Number(3.5)),
    (b".5", Number(0.5)),
    (b"+3.25", Number(3.25)),
    (b"00.155", Number(0.155)),
    (b"-07", Number(-7.0)),
    (b"\xef\xbb\xbf21.5\r\n\0", Number(21.5)),
    (b"true", Number(1.0)),
    (b"\"8.5\"", Text(8.5, "8.5")),
    (b"\"oFF\"", Text(0.0, "oFF")),
    (b"nan", Failed("nan")),
];

const FIELDS: &[(&[u8], Meaning)] = &[
    (br#"{"t":95,"room":nan}"#, Number(95.0)),
    (br#"{"a":[-Infinity,{"b":1e999}],"t":2}"#, Number(2.0)),
    (br#"{"t":09.5,"a":+1}"#, Number(9.5)),
    (br#"{"t":-.5}"#, Number(-0.5)),
    (b"\xef\xbb\xbf{\"t\":4}\0", Number(4.0)),
    (b"{\"unit\":\"\xb0C\",\"t\":5}", Number(5.0)),
    (br#"{"t":false}"#, Number(0.0)),
    (br#"{"t":"ON"}"#, Text(1.0, "ON")),
    (br#"{"t":"06.5"}"#, Text(6.5, "06.5")),
    (br#"{"t":-inf,"a":1}"#, Failed("-inf")),
    (b"air,room=hall t=07.5,h=nan", Line(7.5)),
    (b"air t=\nair=out t=8i\n", Line(8.0)),
];

fn start(influx: &Influx, more: &str) -> Gateway {
    let listener = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\nallow_anonymous = 'loopback'\n";
    let way = Influx::keys_at(influx.address);
    Setup::fresh()
        .listeners(&format!("{listener}{listener}http = true"))
        .config(&format!("[[uplink]]\nname = 'history'\n{way}{more}"))
        .start()
}

/// Numbers as floats, so that 1 equals 1.0.
fn plain(value: &Value) -> Value {
    let number = value.as_f64().or(value.as_bool().map(f64::from));
    number.map_or_else(|| value.clone(), Value::from)
}

/// What a rule, history and InfluxDB make of the payloads of a table.
fn expected(table: &[(&[u8], Meaning)]) -> [Vec<Value>; 3] {
    let each = |(_, meaning): &(_, Meaning)| match *meaning {
        Number(number) => [json!(number), json!(number), json!(number)],
        Line(number) => [Value::Null, json!(number), json!(number)],
        Text(number, text) => [json!(text), json!(number), json!(text)],
        Failed(word) => [Value::Null, Value::Null, json!(word)],
    };
    let column = |at: usize| table.iter().map(move |row| each(row)[at].take());
    [0, 1, 2].map(|at| column(at).filter(|it| !it.is_null()).collect())
}

#[test]
fn a_rule_history_a_chart_and_influxdb_agree() {
    let rule = |name: &str, value: &str| {
        format!(
            "[[rule]]\nname = '{name}'\nfrom = 'mqtt'\nto = '{name}'\n\
             where = \"topic = '{name}'\"\nselect = '{value} AS v'\n"
        )
    };
    let influx = Influx::start();
    let rules = rule("bare", "payload") + &rule("fields", "payload.t");
    let gateway = start(&influx, &rules);
    let password = gateway.add_user("app", "--subscribe # --subscribe $history/#");
    let app = Asker::new(gateway.listener("http", 0), "app", &password);
    let link = gateway.json("dashboard")["link"].take();
    let tab = Tab::at(gateway.http()).with_link(link.as_str().unwrap());
    publish(&gateway, "bare", BARE.iter().map(|it| it.0));
    publish(&gateway, "fields", FIELDS.iter().map(|it| it.0));
    wait_until("the rules have read all", TIME, || {
        let rules = gateway.json("rule list");
        (0..2).all(|at| rules[at]["read"] == BARE.len() + FIELDS.len())
    });
    gateway.command("uplink flush history");

    for (topic, table, pointer, field) in
        [("bare", BARE, "", "value"), ("fields", FIELDS, "/t", "t")]
    {
        let [of_rule, numbers, of_influx] = expected(table);
        let rows = gateway.values(topic).into_iter();
        let rows = rows.map(|it| plain(&serde_json::from_str::<Value>(&it).unwrap()["v"]));
        assert_eq!(Vec::from_iter(rows), of_rule, "the rule {topic}");

        let target = format!("/history/{topic}?field={pointer}");
        let rows = app.rows(&target).into_iter().map(|it| plain(&it["value"]));
        assert_eq!(Vec::from_iter(rows), numbers, "the history of {topic}");
        let summary = app.send(&format!("GET {target}&every=1d"), "");
        assert_contains(&summary.head, "\r\nEdge-Without-Number: 1\r\n");

        let chart = tab.ok(
            "messages/series",
            &json!({ "mqtt": topic, "pointer": pointer }),
        );
        let points = chart["items"].as_array().unwrap().iter().rev();
        let points = points.map(|it| plain(&it[1]));
        assert_eq!(Vec::from_iter(points), numbers, "the chart of {topic}");

        let columns = format!("\"{field}\" AS number, {field}_text AS text");
        let query = format!("SELECT {columns} FROM mqtt WHERE topic = '{topic}'");
        let points = influx.query(&query).into_iter();
        let points = points.map(|it| plain(it.get("number").unwrap_or(&it["text"])));
        assert_eq!(Vec::from_iter(points), of_influx, "the points of {topic}");
    }
}

#[test]
fn prices_for_tomorrow_lines_without_a_true_time_and_lines_beside_bad_ones_all_arrive() {
    let influx = Influx::start();
    let gateway = start(&influx, "");
    let tomorrow_s = wall_ms() / 1000 + 86_400;
    let hours = Vec::from_iter((0..24).map(|hour| tomorrow_s + hour * 3600));
    let prices = hours.iter().map(|it| format!("price eur=0.3 {it}\n"));
    let since_boot = "tank level=1 60\ntank level=2 120\ntank level=3 120";
    let damaged = "air t=1\nair t=\na=b t=2\nair s=\"open\nwater t=3";
    let payloads = [&String::from_iter(prices), since_boot, since_boot, damaged];
    publish(&gateway, "node/7", payloads);
    gateway.command("uplink flush history");
    let stored = influx.query("SELECT eur FROM mqtt").into_iter();
    let stored = stored.map(|it| it["time"].as_i64().unwrap() / 1000);
    assert_eq!(Vec::from_iter(stored), hours);
    assert_eq!(["level", "t"].map(|it| influx.count("mqtt", it)), [6, 3]);
    let note = "left out 2 bad lines of line protocol, the last on";
    assert_contains(&uplink(&gateway, "history").to_string(), note);
}
