//! JSON: the text parser, the decoders of payloads, and paths.

use russet_core::base::HashSeed;
use russet_core::config::Config;
use russet_core::types::json::{self, Budget, Condition, Document, Path, Write};
use russet_data::persistence::rdb::{BuildLimits, Head, decode};

/// The RDB id of `ReJSON-RL` in version 0.
const ID: u64 = 0x45e2_5238_df91_2c00;
const DOCUMENT: &[u8] = br#"{"a":[1,2.5,"x",null,true,[],{"a":{"b":-3}}],"b":{"a":"text","c":[[1],[2,3]]}}"#;

/// JSON text. serde_json's own value type must accept the same input, and find the same value in the stored document.
pub fn text(data: &[u8]) {
    let (document, model) = (Document::parse(data), serde_json::from_slice::<serde_json::Value>(data));
    assert_eq!(document.is_ok(), model.is_ok());
    if let Ok(document) = document {
        assert_eq!(serde_json::from_slice(&check_round_trip(&document)).ok(), model.ok());
    }
}

/// One byte that selects the encoding version, then the fields of versions 0 to 3 or the CBOR of version 4.
pub fn payload(data: &[u8]) {
    let Some((&selector, body)) = data.split_first() else { return };
    let version = u64::from(selector % 5);
    let string_head = if version == 4 { [&[5, 0x80][..], &(body.len() as u32).to_be_bytes()].concat() } else { vec![] };
    let payload = [&[7, 0x81][..], &(ID + version).to_be_bytes(), &string_head, body, &[0, 10, 0], &[0; 8]].concat();
    let limits = BuildLimits::new(&Config::default(), HashSeed::new(1));
    if let Ok(entry) = decode::payload(&payload, Head { key: b"k", expire: None, lru: 0 }, &limits) {
        check_round_trip(json::read(entry.read()).expect("a document"));
    }
}

/// A path, which is evaluated and written to. A write that fails changes nothing.
pub fn path(data: &[u8]) {
    let Ok(path) = Path::parse(data) else { return };
    let original = Document::parse(DOCUMENT).expect("valid JSON");
    let budget = || Budget::for_input(0);
    for item in path.evaluate(original.value(), &mut budget()).unwrap_or_default() {
        assert!(!item.value().to_text().is_empty());
    }
    for operation in 0..4 {
        let mut document = original.clone();
        let is_changed = match operation {
            0 => document.delete(&path, &mut budget()).map(|count| count > 0),
            1 => document.clear(&path, &mut budget()).map(|count| count > 0),
            2 => document.set(&path, original.clone(), Write::Replace, Condition::Always, &mut budget()),
            _ => document.set(&path, original.clone(), Write::Merge, Condition::Always, &mut budget()),
        };
        assert!(check_round_trip(&document) == DOCUMENT || is_changed == Ok(true));
    }
}

/// The text of a document, which must parse to the same text.
fn check_round_trip(document: &Document) -> Vec<u8> {
    let text = document.value().to_text();
    assert_eq!(Document::parse(&text).expect("the text of a document parses").value().to_text(), text);
    text
}
