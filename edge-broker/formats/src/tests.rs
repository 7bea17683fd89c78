//! The two formats, written and read again, also as other programs save them.

use admin::messages::Message;
use admin::record::Blob;
use edge_site::{Header, Record};

use super::csv;
use super::row::Row;
use super::rows::Rows;

fn read(file: &[u8]) -> Result<Vec<Row>, String> {
    // A tiny buffer puts every line end at a border.
    let mut rows = Rows::new(std::io::BufReader::with_capacity(3, file), None);
    let rows = std::iter::from_fn(|| rows.next().transpose());
    rows.map(|row| row.map(|(_, row)| row).map_err(|it| it.message))
        .collect()
}

fn message(record: &Record) -> Message {
    Message::exact("-t", (3, 7), record.timestamp_ms, record.parts(), Blob::new)
}

fn any_bytes(random: &mut fastrand::Rng) -> bytes::Bytes {
    let pieces = "'|=|-|+|@|1|.|e|0x|,|;|\"| |\t|\n|\r|\0|\u{1b}|ä|\u{feff}|null|mqtt.topic";
    let mut pieces: Vec<&[u8]> = pieces.split('|').map(str::as_bytes).collect();
    pieces.push(b"\xff");
    let chosen = (0..random.usize(..4)).map(|_| pieces[random.usize(..pieces.len())]);
    chosen.collect::<Vec<_>>().concat().into()
}

#[test]
fn every_record_comes_back_exactly_from_both_formats() {
    let random = &mut fastrand::Rng::with_seed(30);
    let nullable = |random: &mut fastrand::Rng| (random.u8(..5) > 0).then(|| any_bytes(random));
    for _ in 0..5_000 {
        let header = |random: &mut fastrand::Rng| Header {
            key: any_bytes(random),
            value: nullable(random),
        };
        let record = Record {
            timestamp_ms: random.i64(..) >> random.u32(..64),
            key: nullable(random),
            value: nullable(random),
            headers: (0..random.u8(..4)).map(|_| header(random)).collect(),
        };
        let table = format!("{}{}", csv::HEADING, csv::row(&message(&record)));
        let line = serde_json::to_string(&message(&record)).unwrap();
        let row = Row {
            topic: Some("-t".into()),
            partition: Some(3),
            record,
        };
        for file in [table, line] {
            assert_eq!(read(file.as_bytes()), Ok(vec![row.clone()]), "{file:?}");
        }
    }
}

#[test]
fn a_formula_is_guarded_and_a_negative_number_is_not() {
    let cell = |value: &'static str| {
        let value = Some(value.into());
        let row = csv::row(&message(&Record {
            value,
            ..Record::default()
        }));
        row.split(',').nth(6).unwrap().to_owned()
    };
    for number in ["-5", "-0.25", "-.5", "-1.5e-3", "21.5", "'quoted'", "a=b"] {
        assert_eq!(cell(number), number);
    }
    for formula in [
        "=1+1", "+49", "-1+2", "-inf", "-", "@SUM(A1)", " =A1", "'=A1", "＝A1",
    ] {
        assert_eq!(cell(formula), format!("'{formula}"));
    }
    assert_eq!(cell("\u{1b}[2J"), "0x1b5b324a");
}

#[test]
fn a_formula_is_guarded_wherever_another_separator_begins_a_cell() {
    let row = |text: &'static str| {
        csv::row(&message(&Record {
            value: Some(text.into()),
            headers: vec![Header {
                key: "h".into(),
                value: Some(text.into()),
            }],
            ..Record::default()
        }))
    };
    for (text, cell) in [
        ("a;=1+1;b", "a;'=1+1;b"),
        ("a\t@A1\r\n +1", "a\t'@A1\r\n' +1"),
        ("=1;'-A1", "'=1;''-A1"),
        ("a;\"=1", "a;'\"\"=1"),
        ("21.5;-3.5;-0,5;a=b", "21.5;-3.5;-0,5;a=b"),
    ] {
        let row = row(text);
        assert!(row.contains(&format!(",\"{cell}\",")), "{row}");
        assert!(!row.contains(";="), "{row}");
    }
}

#[test]
fn each_table_of_influxdb_is_read_by_its_own_heading() {
    let file = "#group,false,false,true\r\n#datatype,long,dateTime:RFC3339,double\r\n\
                #default,,,\r\n,table,_time,_value\r\n,0,2026-11-21T09:12:03Z,1.5\r\n\r\n\
                #group,false,true,false,false\r\n#datatype,long,string,dateTime:RFC3339,long\r\n\
                #default,,,,\r\n,table,host,_time,_value\r\n,1,a,2026-11-21T09:12:04Z,7\r\n";
    let values = read(file.as_bytes()).unwrap().into_iter();
    assert_eq!(
        Vec::from_iter(values.flat_map(|row| row.record.value)),
        ["1.5", "7"]
    );
    let faulty = read(b"time,key,value\n21.11.2026,time,value\n").unwrap_err();
    assert!(faulty.starts_with("line 2, time: "), "{faulty}");
}

#[test]
fn two_fields_of_influxdb_do_not_become_one_series() {
    let file = ",table,_time,_value,_field,topic\n,0,2026-11-21,21.5,temp,a/air\n\
                ,1,2026-11-21,55,hum,b/air\n";
    assert_eq!(read(file.as_bytes()).unwrap().len(), 2);
    let mixed = read(file.replace("b/air", "a/air").as_bytes()).unwrap_err();
    assert!(mixed.starts_with("line 3, _field: "), "{mixed}");
}

#[test]
fn a_json_list_is_not_taken_for_a_title() {
    let object = r#"{"key":"a","time":"2026-11-21","value":1}"#;
    for list in ["[O,O]", "[\nO,\nO\n]", "[\n[1,2]\n]", "[]"] {
        let found = read(list.replace('O', object).as_bytes()).unwrap_err();
        assert!(found.starts_with("line 1, start: "), "{list}: {found}");
    }
}

#[test]
fn a_table_reads_the_same_however_it_was_saved() {
    let clean = "time,key,value\n2026-11-21T09:12:03Z,a,\"1,5\"\n2026-11-21T09:12:04Z,,x\n";
    let expected = read(clean.as_bytes()).unwrap();
    assert_eq!(expected[0].record.value.as_deref(), Some(&b"1,5"[..]));
    assert_eq!(expected[1].record.key, None);
    for saved in [
        format!("\u{feff}{}", clean.replace('\n', "\r\n")),
        clean.replace('\n', "\r"),
        clean.trim_end().to_owned(),
        clean
            .replace("value", "\" payload\"")
            .replace("1,5", " 1,5")
            .replace('x', " x"),
        format!(
            "sep=;\n{}",
            clean.replace(',', ";").replace("\"1;5\"", "1,5")
        ),
        format!("Press 7,,\n\n{clean},,\n\n\u{1a}"),
        clean.replace('\n', ",,\n").replace("time,key", "Time ,KEY"),
        clean.replace("\"\n", "\"\n\u{feff}time,key,value\n"),
        format!("[Press 7]\n[2026]\n{clean}"),
        clean.replace("T09:12:03Z", " 10:12:03+01:00"),
    ] {
        assert_eq!(read(saved.as_bytes()).as_ref(), Ok(&expected), "{saved:?}");
    }
}

#[test]
fn a_line_in_quotes_is_refused_only_if_it_looks_like_a_row() {
    for (file, line) in [
        ("time,value\nT,1\nT,\"belt stop\nT,3\nT,pipe 5\"\nT,6\n", 4),
        ("time,value\nT,1\nT,\"belt stop\nT,pipe 5\"\n", 4),
        ("time;value;key\r\nT;1;\r\nT;\"belt;a\r\n\r\nT;5\";b\r\n", 5),
        ("value\ttime\n1\tT\n\"belt\tT\n5\"\tT\n", 4),
    ] {
        let error = read(file.replace('T', "2026-11-21").as_bytes()).unwrap_err();
        let start = format!("line 3, quotes: they enclose line {line}, ");
        assert!(error.starts_with(&start), "{file}: {error}");
    }
    for file in [
        "time,value\nT,\"one,two\nthree,four\n\"\n",
        "time,value\nT,\"a\nT,b,c\"\n",
        "value,time\n\"two\nlines\",T\n",
    ] {
        let rows = read(file.replace('T', "2026-11-21").as_bytes());
        assert_eq!(rows.map(|rows| rows.len()), Ok(1), "{file}");
    }
}

#[test]
fn an_export_may_have_rows_of_an_export_as_a_value() {
    let inner = csv::row(&message(&Record::default())).repeat(3);
    let record = Record {
        value: Some(inner.into()),
        ..Record::default()
    };
    let table = format!("{}{}", csv::HEADING, csv::row(&message(&record)));
    assert_eq!(read(table.as_bytes()).unwrap()[0].record, record);
}

#[test]
fn a_whole_number_may_have_a_point_or_quotes() {
    let expected = read(br#"{"timestamp_ms":5,"partition":3,"value":"x"}"#).unwrap();
    for saved in [
        r#"{"timestamp_ms":"5","partition":3.0,"value":"x"}"#,
        "timestamp_ms,partition,value\n5.0,3.00,x",
    ] {
        assert_eq!(read(saved.as_bytes()).as_ref(), Ok(&expected), "{saved}");
    }
}

#[test]
fn a_mistake_is_named_by_its_line_and_field() {
    let table = "time,value,value_encoding,headers\n2026-11-21,\"two\nlines\",,\n\n";
    for (row, error) in [
        ("21.11.2026,x,,", "line 5, time: "),
        ("1795252323,x,,", "line 5, time: "),
        ("2026-11-21,00ff,hex,", "line 5, value: "),
        ("2026-11-21,x,null,", "line 5, value: "),
        ("2026-11-21,x,base64,", "line 5, value_encoding: "),
        ("2026-11-21,x,,a=b", "line 5, headers: "),
        ("2026-11-21,cut", "line 5, value_encoding: "),
        ("2026-11-21,\"cut\n", "line 5, cell 2: "),
        ("2026-11-21,1,,,5", "line 5, row: "),
    ] {
        let found = read(format!("{table}{row}").as_bytes()).unwrap_err();
        assert!(found.starts_with(error), "{row}: {found}");
    }
    for (line, error) in [
        (&br#"{"timestamp_ms":1}"#[..], "line 2, value: "),
        (
            br#"{"timestamp_ms":1.5,"value":""}"#,
            "line 2, timestamp_ms: ",
        ),
        (
            br#"{"timestamp_ms":1,"value":{"hex":5}}"#,
            "line 2, value: ",
        ),
        (
            br#"{"timestamp_ms":1,"value":"","key":{"hex":"f"}}"#,
            "line 2, key: ",
        ),
        (
            br#"{"timestamp_ms":1,"value":"","headers":{}}"#,
            "line 2, headers: ",
        ),
        (br#"{"timestamp_ms":1,"#, "line 2, end: "),
        (b"[1]", "line 2, start: "),
        (b"{\"value\":\"\xe4\"}", "line 2, byte 11: "),
    ] {
        let found = read(&[b"\n", line].concat()).unwrap_err();
        assert!(found.starts_with(error), "{error}: {found}");
    }
    assert!(read(b"a,b\n1,2\n").unwrap_err().contains("neither JSON"));
}

#[test]
fn every_form_of_the_time_of_mosquitto_sub_is_read() {
    for time in [
        "1795252323",
        "1795252323.000999999",
        r#""2026-11-21T14:42:03.000635Z+0530""#,
        r#""2026-11-21T04:12:03.000635Z-0500""#,
        r#""2026-11-21T10:12:03.000635+0100""#,
    ] {
        let properties = r#"{"user-properties":[{"u":"1"},{"mqtt.topic":"b"}]}"#;
        let line =
            format!(r#"{{"tst":{time},"topic":"a","properties":{properties},"payload":""}}"#);
        let record = read(line.as_bytes()).unwrap().remove(0).record;
        assert_eq!(record.timestamp_ms, 1_795_252_323_000, "{time}");
        let values = record.headers.into_iter().flat_map(|header| header.value);
        assert_eq!(Vec::from_iter(values), ["a", "1"]);
    }
}
