//! FT.SEARCH from its arguments to its reply, on one shard and on several.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::*;
use crate::base::{HashSeed, Rng};
use crate::index::Index;
use crate::resp::{CommandError, Output, Proto, Reply};
use crate::schema::Schema;
use crate::storage::{Encoding, NewValue, Object, OwnedEntry, Type};
use crate::types::json::Document;
use crate::types::{Limits, hash};
use crate::{Budget, Progress, Scope, Shards};

const HASHES: &str = "i SCORE_FIELD s SCHEMA t TEXT SORTABLE g TAG n NUMERIC SORTABLE m NUMERIC loc GEO x AS y TAG \
    v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";

struct Shard {
    index: Index,
    entries: BTreeMap<Vec<u8>, OwnedEntry>,
    seed: HashSeed,
}

impl Shard {
    fn new(schema: &str) -> Shard {
        let index = Index::new(Schema::from_line(schema).unwrap().into(), 1);
        Shard { index, entries: BTreeMap::new(), seed: HashSeed::new(1) }
    }

    /// Sets a hash whose fields are written as `name=value;name=value`.
    fn set_hash(&mut self, key: &str, fields: &str) {
        let mut entry = OwnedEntry::new(key.as_bytes(), hash::NEW, Type::Hash, None, 0);
        for (name, value) in fields.split(';').filter_map(|field| field.split_once('=')) {
            let (name, value) = (name.as_bytes(), value.as_bytes());
            hash::set(&mut entry.edit(), name, value, hash::FieldTtl::Clear, Limits::new(128, 64), self.seed);
        }
        self.insert(entry);
    }

    fn set_json(&mut self, key: &str, text: &str) {
        let object = Object::Module(Box::new(Document::parse(text.as_bytes()).unwrap()));
        self.insert(OwnedEntry::new(
            key.as_bytes(),
            NewValue::Object(Encoding::Module, object.into()),
            Type::Json,
            None,
            0,
        ));
    }

    fn insert(&mut self, entry: OwnedEntry) {
        let key = entry.read().key().to_vec();
        self.index.update(&key, Some(entry.read()), &mut Budget::step());
        self.entries.insert(key, entry);
    }

    fn remove(&mut self, key: &str) {
        self.entries.remove(key.as_bytes());
        self.index.update(key.as_bytes(), None, &mut Budget::step());
    }

    fn request(&self, line: &str) -> Result<Rc<Request>, CommandError> {
        let (query, options) = line.split_once(" // ").unwrap_or((line, ""));
        let argv: Vec<_> = [query].into_iter().chain(options.split_whitespace()).map(str::as_bytes).collect();
        Request::parse(self.index.schema(), &argv).map(Rc::new)
    }

    fn step(&self, collector: &mut Collector) -> Result<Option<Partial>, CommandError> {
        let read = |key: &[u8]| self.entries.get(key).map(OwnedEntry::read);
        collector.step(&self.index, Scope { now_ms: 0, read: &read, allows: None }, &mut small_budget())
    }

    fn collect(&self, request: &Rc<Request>, shards: Shards) -> Result<Partial, CommandError> {
        let mut collector = Collector::new(Rc::clone(request), &self.index, shards)?;
        loop {
            if let Some(partial) = self.step(&mut collector)? {
                return Ok(partial);
            }
        }
    }
}

/// A budget so small that even small inputs take several steps.
fn small_budget() -> Budget {
    Budget(2000)
}

/// Merges the partial results, and returns the reply on one line, without the lengths of bulk strings.
fn merge(request: Rc<Request>, partials: Vec<Partial>, proto: Proto) -> Result<String, CommandError> {
    let mut merger = Merger::new(request, partials)?;
    while merger.step(&mut small_budget())? == Progress::More {}
    let mut out = Output::default();
    while merger.write(&mut Reply::new(&mut out, proto), &mut small_budget()) == Progress::More {}
    let is_length = |line: &str| line.strip_prefix('$').is_some_and(|len| len.parse::<u32>().is_ok());
    Ok(String::from_utf8_lossy(&out.into_vec()).lines().filter(|line| !is_length(line)).collect::<Vec<_>>().join(" "))
}

/// Runs FT.SEARCH on `shards`, and returns the reply on one line, or the error's text. `line` is the query text,
/// optionally followed by ` // ` and space-separated options.
fn search(shards: &[Shard], line: &str, proto: Proto) -> String {
    let reply = shards[0].request(line).and_then(|request| {
        let count = if shards.len() == 1 { Shards::One } else { Shards::Several };
        let collect = |shard: &Shard| {
            Ok(postcard::from_bytes(&postcard::to_vec(&shard.collect(&request, count)?).unwrap()).unwrap())
        };
        let partials = shards.iter().map(collect).collect::<Result<_, CommandError>>()?;
        merge(request, partials, proto)
    });
    reply.unwrap_or_else(|error| error.to_string())
}

fn check(shard: Shard, proto: Proto, cases: &[(&str, &str)]) {
    let shards = [shard];
    for (line, expected) in cases {
        assert_eq!(search(&shards, line, proto), *expected, "{line}");
    }
}

/// Extracts the total and the keys from the reply to a query with NOCONTENT.
fn keys(reply: &str) -> (usize, Vec<String>) {
    let mut words = reply.split(' ').skip(1);
    (words.next().unwrap()[1..].parse().expect(reply), words.map(str::to_owned).collect())
}

fn hashes() -> Shard {
    let mut shard = Shard::new(HASHES);
    shard.set_hash("h0", "t=Hello World;n=1.50;m=1.50;g=b;v=ad;loc=1,2");
    shard.set_hash("h1", "t=bye;n=3;m=3;g=C;v=ab;x=X8");
    shard.set_hash("h2", "v=ac;s=0.5");
    shard.set_hash("h3", "t=hello;n=1e3;m=1e3;g=a;v=az");
    shard
}

#[test]
fn options_select_and_order_hashes() {
    check(
        hashes(),
        Proto::Resp2,
        &[
            ("* // LIMIT 0 0", "*1 :4"),
            ("* // LIMIT 10 1", "*1 :4"),
            ("bye", "*3 :1 h1 *12 t bye n 3 m 3 g C v ab x X8"),
            ("* // INKEYS 2 h2 h9", "*3 :1 h2 *2 v ac"),
            ("* // INKEYS 0", "*1 :0"),
            ("* // SORTBY n DESC NOCONTENT WITHSORTKEYS", "*9 :4 h3 #1000 h1 #3 h0 #1.5 h2 $-1"),
            ("* // SORTBY g RETURN 0 WITHSORTKEYS", "*9 :4 h1 $C h3 $a h0 $b h2 $-1"),
            ("* // SORTBY m ASC WITHCOUNT LIMIT 0 1", "*3 :4 h0 *12 m 1.50 t Hello World n 1.50 g b v ad loc 1,2"),
            (
                "* // SORTBY t RETURN 2 n t WITHSORTKEYS LIMIT 2 5",
                "*7 :4 h0 $hello world *4 t Hello World n 1.5 h2 $-1 *0",
            ),
            ("bye // RETURN 8 t AS a y x zz __key y", "*3 :1 h1 *8 a bye y X8 x X8 __key h1"),
            ("* // FILTER n (1.5 +inf FILTER m 0 5 NOCONTENT", "*2 :1 h1"),
            ("* // GEOFILTER loc 1 2 1 km NOCONTENT", "*2 :1 h0"),
            ("* // SCORER DOCSCORE WITHSCORES NOCONTENT LIMIT 2 2", "*5 :4 h3 1 h2 0.5"),
        ],
    );
}

#[test]
fn distances_are_fields() {
    check(
        hashes(),
        Proto::Resp2,
        &[
            ("*=>[KNN 2 @v $p] // PARAMS 2 p aa DIALECT 2 LIMIT 1 5", "*3 :2 h2 *4 __v_score 4 v ac"),
            (
                "*=>[KNN 2 @v $p AS d] // PARAMS 2 p aa DIALECT 2 SORTBY d DESC RETURN 2 t d WITHSORTKEYS",
                "*7 :2 h2 #4 *2 d 4 h1 #1 *4 d 1 t bye",
            ),
            ("*=>[KNN 1 @v $p AS d] // PARAMS 2 p aa DIALECT 2 RETURN 1 d INKEYS 1 h3", "*3 :1 h3 *2 d 625"),
            ("*=>[KNN 1 @v $p AS d] // PARAMS 2 p aa DIALECT 2 RETURN 1 d FILTER n 100 +inf", "*3 :1 h3 *2 d 625"),
            (
                "@v:[VECTOR_RANGE 4 $p]=>{$yield_distance_as: d} | @g:{a} // PARAMS 2 p aa DIALECT 2 SORTBY d RETURN 1 d",
                "*7 :3 h1 *2 d 1 h2 *2 d 4 h3 *0",
            ),
        ],
    );
}

#[test]
fn resp3_replies_are_maps() {
    check(
        hashes(),
        Proto::Resp3,
        &[
            ("hello // LIMIT 0 0", "%5 +attributes *0 +total_results :2 +format +STRING +results *0 +warning *0"),
            (
                "hello // SCORER DOCSCORE WITHSCORES WITHSORTKEYS RETURN 1 t SORTBY n LIMIT 0 1",
                "%5 +attributes *0 +total_results :2 +format +STRING +results *1 \
                 %5 +id h0 +score ,1 +sortkey #1.5 +extra_attributes %1 t Hello World +values *0 +warning *0",
            ),
            (
                "bye // NOCONTENT",
                "%5 +attributes *0 +total_results :1 +format +STRING +results *1 %2 +id h1 +values *0 +warning *0",
            ),
        ],
    );
}

#[test]
fn json_values_depend_on_the_dialect() {
    let mut shard = Shard::new("j ON JSON SCHEMA $.g[*] AS g TAG $.n AS n NUMERIC SORTABLE");
    shard.set_json("j1", r#"{"g":["a","b"],"n":1.0,"b":true,"z":null,"h":0.1234567890123456}"#);
    check(
        shard,
        Proto::Resp2,
        &[
            ("* // SORTBY n", r#"*3 :1 j1 *4 n 1 $ {"g":["a","b"],"n":1.0,"b":true,"z":null,"h":0.1234567890123456}"#),
            ("* // DIALECT 3", r#"*3 :1 j1 *2 $ [{"g":["a","b"],"n":1.0,"b":true,"z":null,"h":0.1234567890123456}]"#),
            (
                "* // RETURN 7 g $.g $.b $.z $.h $.y h",
                r#"*3 :1 j1 *10 g a $.g ["a","b"] $.b 1 $.z $-1 $.h 0.123456789012"#,
            ),
            ("* // RETURN 4 g n $.z $.y DIALECT 3", r#"*3 :1 j1 *6 g ["a","b"] n 1 $.z [null]"#),
        ],
    );
}

#[test]
fn errors_name_the_cause() {
    check(
        hashes(),
        Proto::Resp2,
        &[
            ("* // foo", "Unknown argument `foo` at position 1 for <main>"),
            ("* // SORTBY n DESC ASC", "Unknown argument `ASC` at position 4 for <main>"),
            ("* // SORTBY x", "Property `x` not loaded nor in schema"),
            ("* // RETURN 2 t AS", "RETURN path AS name - must be accompanied with NAME"),
            ("* // RETURN 3 t", "Bad arguments for RETURN: Expected an argument, but none provided"),
            ("* // LIMIT -1 1", "LIMIT needs two numeric arguments"),
            ("* // LIMIT 0 1000001", "LIMIT exceeds maximum of 1000000"),
            ("* // LIMIT 1000001 1", "OFFSET exceeds maximum of 1000000"),
            ("* // FILTER n a 2", "Bad lower range: a"),
            ("* // explainscore", "ERR EXPLAINSCORE is not supported"),
        ],
    );
}

#[test]
fn a_result_beyond_the_byte_limit_is_refused() {
    let mut shard = Shard::new(HASHES);
    shard.set_hash("large", &format!("z={}", "x".repeat(RESULT_BYTES_MAX / 1000 + 1)));
    let returned: String = (0..1000).map(|number| format!(" z AS z{number}")).collect();
    let expected = format!("ERR too many bytes in the search result: the limit is {RESULT_BYTES_MAX}");
    check(shard, Proto::Resp2, &[(&format!("* // RETURN 3000{returned}"), &expected)]);
}

#[test]
fn pages_fit_together_on_any_number_of_shards() {
    let mut rng = Rng::new(6);
    for shard_count in [1, 3] {
        let mut shards: Vec<_> = (0..shard_count).map(|_| Shard::new(HASHES)).collect();
        let mut values = BTreeMap::new();
        for number in 0..200 {
            let value = Some(rng.below(6)).filter(|&value| value > 0);
            let fields = value.map_or("z=1".to_owned(), |value| format!("n={value};t=w{value};g=w{value}"));
            shards[rng.below(shard_count) as usize].set_hash(&format!("k{number}"), &fields);
            values.insert(format!("k{number}"), value);
        }
        for order in ["", "SORTBY n", "SORTBY n DESC", "SORTBY t DESC", "SORTBY g", "SORTBY g DESC"] {
            let mut page = |offset: usize, count: usize| {
                shards.rotate_left(1);
                keys(&search(&shards, &format!("* // NOCONTENT {order} LIMIT {offset} {count}"), Proto::Resp2))
            };
            let (total, all) = page(0, 1000);
            assert_eq!((total, all.iter().collect::<BTreeSet<_>>().len()), (200, 200));
            assert_eq!((0..200).step_by(23).flat_map(|offset| page(offset, 23).1).collect::<Vec<_>>(), all, "{order}");
            let sign = if order.ends_with("DESC") { -1 } else { 1 };
            let rank = |key: &String| values[key].map_or(i64::MAX, |value| sign * value as i64);
            assert!(order.is_empty() || all.is_sorted_by_key(rank), "{order}");
        }
    }
}

#[test]
fn a_long_step_selects_like_a_sort() {
    let mut shard = Shard::new(HASHES);
    (0..1000).for_each(|number| shard.set_hash(&format!("k{number}"), &format!("n={number}")));
    let request = shard.request("* // NOCONTENT SORTBY n DESC LIMIT 1 3").unwrap();
    let mut collector = Collector::new(Rc::clone(&request), &shard.index, Shards::One).unwrap();
    let scope = Scope { now_ms: 0, read: &|_| None, allows: None };
    let partial = collector.step(&shard.index, scope, &mut Budget(usize::MAX)).unwrap().unwrap();
    assert_eq!(merge(request, vec![partial], Proto::Resp2).unwrap(), "*4 :1000 k998 k997 k996");
}

#[test]
fn neighbors_are_chosen_among_all_shards_before_they_are_sorted() {
    let mut shards = [Shard::new(HASHES), Shard::new(HASHES)];
    for (number, component) in ('a'..='j').enumerate() {
        shards[number % 2].set_hash(&format!("k{number}"), &format!("n={number};v=a{component}"));
    }
    for (options, expected) in [
        ("", "*5 :4 k0 k1 k2 k3"),
        ("LIMIT 0 0", "*1 :4"),
        ("LIMIT 3 5", "*2 :4 k3"),
        ("SORTBY n DESC LIMIT 1 2", "*3 :4 k2 k1"),
        ("SORTBY d DESC LIMIT 0 1", "*2 :4 k3"),
    ] {
        let line = format!("*=>[KNN 4 @v $p AS d] // PARAMS 2 p aa DIALECT 2 NOCONTENT {options}");
        assert_eq!(search(&shards, &line, Proto::Resp2), expected, "{options}");
    }
}

#[test]
fn a_key_on_two_shards_is_returned_once() {
    assert_eq!(search(&[hashes(), hashes()], "hello // NOCONTENT SORTBY n", Proto::Resp2), "*3 :2 h0 h3");
}

#[test]
fn writes_between_steps_neither_repeat_nor_lose_keys() {
    let mut rng = Rng::new(7);
    let mut shard = Shard::new(HASHES);
    for number in 0..100 {
        shard.set_hash(&format!("fixed{number}"), &format!("n={number}"));
        shard.set_hash(&format!("churn{number}"), &format!("n={number}"));
    }
    for _ in 0..10 {
        let request = shard.request("* // SORTBY n RETURN 1 __key LIMIT 0 1000").unwrap();
        let mut collector = Collector::new(request, &shard.index, Shards::One).unwrap();
        let partial = loop {
            if let Some(partial) = shard.step(&mut collector).unwrap() {
                break partial;
            }
            shard.remove(&format!("churn{}", rng.below(100)));
            shard.set_hash(&format!("churn{}", rng.below(100)), &format!("n={}", rng.below(100)));
        };
        let keys: BTreeSet<_> = partial.rows.iter().map(|row| &row.key).collect();
        assert_eq!((keys.len(), keys.len() as u64), (partial.rows.len(), partial.total));
        assert_eq!(keys.iter().filter(|key| key.starts_with(b"fixed")).count(), 100);
    }
}

#[test]
fn a_damaged_partial_never_panics() {
    let (mut rng, shard) = (Rng::new(8), hashes());
    let request = shard.request("* // SORTBY n WITHSORTKEYS WITHSCORES").unwrap();
    let encoded = postcard::to_vec(&shard.collect(&request, Shards::Several).unwrap()).unwrap();
    let mut refused_count = 0;
    for _ in 0..2000 {
        let mut bytes = encoded.clone();
        bytes[rng.below(encoded.len() as u64) as usize] = rng.next_u64() as u8 >> rng.below(8);
        let Ok(damaged) = postcard::from_bytes(&bytes) else { continue };
        let partials = vec![damaged, postcard::from_bytes(&encoded).unwrap()];
        refused_count += usize::from(merge(Rc::clone(&request), partials, Proto::Resp3).is_err());
    }
    assert!(refused_count > 100, "{refused_count}");
}

#[test]
fn random_options_never_panic() {
    let fragments: Vec<_> =
        "RETURN 0 1 2 3 AS SORTBY n t g v d DESC LIMIT INKEYS h1 FILTER GEOFILTER loc km WITHSORTKEYS \
        WITHSCORES NOCONTENT INFIELDS 18446744073709551615"
            .split(' ')
            .collect();
    let (mut rng, shards) = (Rng::new(9), [hashes()]);
    let mut valid_count = 0;
    for round in 0..5000 {
        let options: Vec<_> =
            (0..rng.below(5)).map(|_| fragments[rng.below(fragments.len() as u64) as usize]).collect();
        let query = ["hello", "*=>[KNN 0 @v $p AS d]", "*=>[KNN 3 @v $p AS d]"][round % 3];
        let line = format!("{query} // PARAMS 2 p aa DIALECT 2 {}", options.join(" "));
        valid_count += usize::from(search(&shards, &line, Proto::Resp2).starts_with('*'));
    }
    assert!(valid_count > 500, "{valid_count}");
}
