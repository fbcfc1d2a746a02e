use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use super::*;
use crate::base::{HashSeed, Rng};
use crate::index::Index;
use crate::resp::{Output, Proto, Reply};
use crate::storage::{Encoding, NewValue, Object, OwnedEntry, Type};
use crate::types::json::Document;
use crate::types::{Limits, hash};
use crate::{Budget, Progress, Scope, Shards};

const SCHEMA: &str = "i SCHEMA t TEXT s TEXT SORTABLE g TAG gs TAG SORTABLE n NUMERIC ns NUMERIC SORTABLE loc GEO \
                      x AS y TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";

/// Requests whose replies do not depend on the order of the matches.
const ORDERED: [&str; 14] = [
    "* LOAD 3 __key g n SORTBY 2 @n DESC LIMIT 5 20",
    "* LOAD * FILTER exists(@n)&&@n>10 APPLY @n%7 AS r SORTBY 3 @r @g DESC MAX 30",
    "* LIMIT 0 0",
    "* LIMIT 7 20",
    "* WITHCOUNT LIMIT 7 20",
    "* APPLY 1 AS one",
    "* GROUPBY 1 @g REDUCE COUNT 0 REDUCE SUM 1 @n REDUCE AVG 1 @n REDUCE MIN 1 @n REDUCE MAX 1 @n REDUCE STDDEV 1 @n",
    "* GROUPBY 0 REDUCE QUANTILE 2 @n 0.9 REDUCE COUNT_DISTINCT 1 @n REDUCE COUNT_DISTINCTISH 1 @n REDUCE TOLIST 1 @n",
    "* GROUPBY 1 @g REDUCE FIRST_VALUE 4 @n BY @t DESC REDUCE RANDOM_SAMPLE 2 @n 3 LIMIT 1 3",
    "* APPLY split(@t,'~') AS w GROUPBY 2 @w @g REDUCE COUNT 0 AS c GROUPBY 1 @c REDUCE TOLIST 1 @w SORTBY 2 @c DESC",
    "* SORTBY 1 @n MAX 50 GROUPBY 1 @g REDUCE SUM 1 @n AS sum FILTER @sum>20",
    "*=>[KNN~25~@v~$p~AS~d] PARAMS 2 p V DIALECT 2 LOAD 1 __key LIMIT 3 100",
    "*=>[KNN~25~@v~$p~AS~d] PARAMS 2 p V DIALECT 2 FILTER @d>1 GROUPBY 1 @g REDUCE AVG 1 d AS a SORTBY 1 @a",
    "@v:[VECTOR_RANGE~9~$p]=>{$YIELD_DISTANCE_AS:~d} PARAMS 2 p V DIALECT 2 GROUPBY 1 @g REDUCE MIN 1 d",
];

static SEED: LazyLock<HashSeed> = LazyLock::new(|| HashSeed::new(1));

struct Shard {
    index: Index,
    entries: BTreeMap<Vec<u8>, OwnedEntry>,
}

impl Shard {
    fn new(schema: &str) -> Shard {
        Shard {
            index: Index::new(Arc::new(Schema::from_line(schema).expect("a valid schema")), 1),
            entries: BTreeMap::new(),
        }
    }

    fn add(&mut self, entry: OwnedEntry) {
        let key = entry.read().key().to_vec();
        self.index.update(&key, Some(entry.read()), &mut Budget::step());
        self.entries.insert(key, entry);
    }

    fn add_hash(&mut self, key: &str, fields: &[(&str, &[u8])]) {
        let mut entry = OwnedEntry::new(key.as_bytes(), hash::NEW, Type::Hash, None, 0);
        for (name, value) in fields {
            hash::set(&mut entry.edit(), name.as_bytes(), value, hash::FieldTtl::Clear, Limits::new(128, 64), *SEED);
        }
        self.add(entry);
    }

    /// The partial result, after a round trip through its serialized form.
    fn collect(&self, request: &Rc<Request>, shards: Shards, budget: usize) -> Result<Partial, CommandError> {
        let read = |key: &[u8]| self.entries.get(key).map(OwnedEntry::read);
        let scope = Scope { now_ms: 0, read: &read, allows: None };
        let mut collector = Collector::new(Rc::clone(request), &self.index, shards)?;
        loop {
            if let Some(partial) = collector.step(&self.index, scope, &mut Budget(budget))? {
                return Ok(postcard::from_bytes(&postcard::to_vec(&partial).expect("encodes")).expect("decodes"));
            }
        }
    }
}

fn vector(x: f32, y: f32) -> Vec<u8> {
    [x.to_le_bytes(), y.to_le_bytes()].concat()
}

/// Generates random documents and distributes them over `count` shards. The documents are the same for any number of
/// shards.
fn random_shards(seed: u64, documents: usize, count: usize) -> Vec<Shard> {
    let (mut rng, mut shards) = (Rng::new(seed), (0..count).map(|_| Shard::new(SCHEMA)).collect::<Vec<_>>());
    for number in 0..documents {
        let t = format!("w{} w{}", rng.below(4), rng.below(4));
        let (g, n) = (format!("g{}", rng.below(5)), (rng.below(1000) as f64 / 10.0).to_string());
        let v = vector(rng.unit() as f32 * 9.0, rng.unit() as f32 * 9.0);
        let fields = [("t", t.as_bytes()), ("v", &v), ("g", g.as_bytes()), ("n", n.as_bytes())];
        let shard = (rng.unit().powi(2) * count as f64) as usize;
        shards[shard].add_hash(&format!("d{number}"), &fields[..4 - rng.below(12).saturating_sub(9) as usize]);
    }
    shards
}

/// Parses arguments that are separated by spaces. `~` stands for a space and `V` for a vector.
fn request(shard: &Shard, line: &str) -> Result<Rc<Request>, CommandError> {
    let argument = |word: &str| if word == "V" { vector(1.0, 2.0) } else { word.replace('~', " ").into_bytes() };
    let arguments: Vec<Vec<u8>> = line.split_whitespace().map(argument).collect();
    Request::parse(shard.index.schema(), &arguments.iter().map(Vec::as_slice).collect::<Vec<_>>()).map(Rc::new)
}

fn merge(request: &Rc<Request>, partials: Vec<Partial>, budget: usize) -> Result<Merger, CommandError> {
    let mut merger = Merger::new(Rc::clone(request), partials)?;
    while merger.step(&mut Budget(budget))? == Progress::More {}
    Ok(merger)
}

fn run(shards: &[Shard], line: &str, budget: usize) -> Result<Merger, CommandError> {
    let (request, count) = (request(&shards[0], line)?, if shards.len() == 1 { Shards::One } else { Shards::Several });
    merge(
        &request,
        shards.iter().map(|shard| shard.collect(&request, count, budget)).collect::<Result<_, _>>()?,
        budget,
    )
}

fn page(merger: &mut Merger, proto: Proto) -> String {
    let mut output = Output::default();
    while merger.write(&mut Reply::new(&mut output, proto), &mut Budget(1000)) == Progress::More {}
    let bytes = output.into_vec();
    let mut rest = &bytes[..];
    let text = show(&mut rest);
    assert!(rest.is_empty(), "{text}");
    text
}

fn reply(shards: &[Shard], line: &str, proto: Proto, budget: usize) -> String {
    run(shards, line, budget).map_or_else(|error| format!("-{error}"), |mut merger| page(&mut merger, proto))
}

/// Consumes a RESP value and shows it on one line.
fn show(bytes: &mut &[u8]) -> String {
    let take = |len: usize, bytes: &mut &[u8]| {
        String::from_utf8_lossy(&bytes.split_off(..len + 2).expect("a whole value")[..len]).into_owned()
    };
    let line = take(memchr::memchr(b'\r', bytes).expect("a line"), bytes);
    let mut items = |count: usize| (0..count).map(|_| show(bytes)).collect::<Vec<_>>().join(" ");
    match (&line[..1], line[1..].parse::<usize>()) {
        ("*", Ok(count)) => format!("[{}]", items(count)),
        ("%", Ok(count)) => format!("%[{}]", items(2 * count)),
        ("$", Ok(len)) => format!("'{}'", take(len, bytes)),
        ("$", Err(_)) => "_".to_owned(),
        _ => line,
    }
}

#[test]
fn replies_equal_those_of_redisearch() {
    let mut hashes = Shard::new(SCHEMA);
    for (at, (t, g, n)) in
        [("Hello World", "A,b", "1.50"), ("hello", "b", "10"), ("Foo", "C", "2")].into_iter().enumerate()
    {
        let (x, u, v) = (format!("X{at}"), (9 + at).to_string(), vector(at as f32 + 0.1, 1.0));
        let texts =
            [("t", t), ("s", t), ("g", g), ("gs", g), ("n", n), ("ns", n), ("loc", "1.5,2.5"), ("x", &x), ("u", &u)];
        let fields = [&texts.map(|(name, text)| (name, text.as_bytes()))[..], &[("v", &v)]].concat();
        hashes.add_hash(&format!("d{at}"), &fields);
    }
    hashes.add_hash("d3", &[("t", b"bare")]);
    let mut documents = Shard::new("j ON JSON SCHEMA $.n AS n NUMERIC $.g[*] AS g TAG $.b AS b TAG");
    let text = br#"{"n":1.23456789012345,"g":["x","y"],"b":true,"o":{"k":1},"z":null,"m":10}"#;
    let value = NewValue::Object(
        Encoding::Module,
        Box::new(Object::Module(Box::new(Document::parse(text).expect("valid JSON")))),
    );
    documents.add(OwnedEntry::new(b"j1", value, Type::Json, None, 0));

    let recorded = include_str!("../../tests/data/aggregate-replies.txt");
    let cases: Vec<_> = recorded.split("\n> ").skip(1).filter_map(|case| case.trim_end().split_once('\n')).collect();
    assert!(cases.len() > 50);
    for (line, expected) in cases {
        let proto = if line.starts_with('3') { Proto::Resp3 } else { Proto::Resp2 };
        let shard = if line[2..].starts_with('j') { &documents } else { &hashes };
        let mut actual = reply(std::slice::from_ref(shard), &line[4..], proto, 1000);
        if expected.starts_with("[:?") {
            actual.replace_range(2..3, "?");
        }
        assert_eq!(actual, expected, "{line}");
    }
}

#[test]
fn any_split_over_shards_gives_the_result_of_one_shard() {
    for (seed, documents) in [(1, 0), (2, 9), (3, 150), (4, 700)] {
        let one = random_shards(seed, documents, 1);
        let splits = [2, 5].map(|count| random_shards(seed, documents, count));
        for line in ORDERED {
            let expected = reply(&one, line, Proto::Resp2, usize::MAX);
            assert!(expected.starts_with("[:"), "{line}: {expected}");
            for (shards, budget) in [(&one, 1), (&splits[0], 1), (&splits[1], 5000)] {
                assert_eq!(reply(shards, line, Proto::Resp2, budget), expected, "{line}");
            }
        }
    }
}

#[test]
fn a_shard_sends_what_the_result_needs() {
    let shards = random_shards(5, 1000, 1);
    for line in ["* LOAD * SORTBY 1 @n MAX 5", "* LOAD * LIMIT 2 3", "* GROUPBY 1 @g REDUCE AVG 1 @n", ORDERED[2]] {
        let partial = shards[0].collect(&request(&shards[0], line).expect("valid"), Shards::Several, 1000);
        assert!(partial.expect("no error").memory_bytes() < 500, "{line}");
    }
}

#[test]
fn distinct_values_are_counted_and_estimated() {
    let mut shards = [Shard::new(SCHEMA), Shard::new(SCHEMA)];
    for number in 0..9000 {
        shards[number % 2].add_hash(&format!("d{number}"), &[("u", (number % 7001).to_string().as_bytes())]);
    }
    let line = "* LOAD 1 u GROUPBY 0 REDUCE COUNT_DISTINCT 1 @u AS exact REDUCE COUNT_DISTINCTISH 1 @u AS estimate \
                REDUCE QUANTILE 2 @u 0.5 AS median GROUPBY 2 @exact @median REDUCE MAX 1 @estimate AS e \
                APPLY abs(@e/@exact-1)<0.05 AS e";
    assert_eq!(reply(&shards, line, Proto::Resp2, 1000), "[:1 ['exact' '7001' 'median' '2500' 'e' '1']]");
}

#[test]
fn a_cursor_returns_each_row_once() {
    let (shards, line) = (random_shards(6, 5, 2), "* WITHCURSOR COUNT 2 MAXIDLE 500.0 LOAD 1 __key SORTBY 1 @__key");
    let cursor = request(&shards[0], line).expect("valid").cursor();
    assert_eq!(cursor, Some(CursorOptions { count: 2, max_idle_ms: 500 }));
    let mut merger = run(&shards, line, 1000).expect("no error");
    assert_eq!(page(&mut merger, Proto::Resp2), "[:5 ['__key' 'd0'] ['__key' 'd1']]");
    for (count, expected) in [(Some(1), "d2"), (None, "d3"), (Some(9), "d4")] {
        assert!(merger.has_rows());
        merger.next_page(count);
        assert_eq!(page(&mut merger, Proto::Resp2), format!("[:5 ['__key' '{expected}']]"));
    }
    assert!(!merger.has_rows());
}

#[test]
fn limits_are_refused_by_name() {
    let shards = random_shards(7, 300, 1);
    let doubled = |count| format!("* APPLY 'a,b,' AS a {}", "APPLY format('%s%s',@a,@a) AS a ".repeat(count));
    let cases = [
        (format!("* APPLY 1 AS {}", "a".repeat(BYTES_MAX / 256)), "bytes in an aggregation"),
        (doubled(40), "bytes processed for one row"),
        (doubled(9) + "APPLY split(@a) AS b APPLY @b AS c GROUPBY 2 @b @c", "bytes processed for one row"),
        (format!("* {}", "FILTER 1 ".repeat(STEPS_MAX + 1)), "steps"),
        (format!("* {}", "GROUPBY 0 ".repeat(GROUPINGS_MAX + 1)), "GROUPBY steps"),
        (format!("* {}", "LOAD 1 t ".repeat(2 * PROPERTIES_MAX)), "properties"),
        (format!("* FILTER {}1", "1+".repeat(EXPRESSION_BYTES_MAX)), "bytes of expressions"),
    ];
    for (line, noun) in cases {
        let error = reply(&shards, &line, Proto::Resp2, 1000);
        assert!(error.starts_with(&format!("-ERR too many {noun}:")), "{error}");
    }
}

#[test]
fn damaged_partial_results_never_panic() {
    let (shards, mut rng, mut refused) = (random_shards(8, 12, 1), Rng::new(8), 0);
    let requests = ORDERED.map(|line| request(&shards[0], line).expect("valid"));
    let partials: Vec<_> =
        requests.iter().map(|request| shards[0].collect(request, Shards::Several, 1000).expect("no error")).collect();
    for (request, partial) in requests.iter().zip(&partials) {
        assert!(merge(request, partials.clone(), 1000).is_err());
        for _ in 0..300 {
            let mut bytes = postcard::to_vec(partial).expect("encodes");
            for _ in 0..=rng.below(3) {
                let at = rng.below(bytes.len() as u64) as usize;
                bytes[at] = [rng.below(5) as u8, 255, rng.next_u64() as u8][rng.below(3) as usize];
            }
            let Ok(damaged) = postcard::from_bytes(&bytes) else { continue };
            match merge(request, vec![partial.clone(), damaged], 1000) {
                Ok(mut merger) => assert!(page(&mut merger, Proto::Resp3).starts_with('%')),
                Err(_) => refused += 1,
            }
        }
    }
    assert!(refused > 500, "{refused}");
}

#[test]
fn shuffled_arguments_never_panic() {
    let (shards, mut rng, mut answered) = (random_shards(9, 6, 2), Rng::new(9), 0);
    let words: Vec<&str> = ORDERED.iter().flat_map(|line| line.split(' ')).chain(["18446744073709551615"; 9]).collect();
    for round in 0..3000 {
        let mut line: Vec<&str> = ORDERED[round % ORDERED.len()].split(' ').collect();
        line.extend(ORDERED[rng.below(11) as usize].split(' ').skip(1).filter(|_| round % 3 == 0));
        let at = rng.below(line.len() as u64) as usize;
        line[at] = words[rng.below(words.len() as u64) as usize];
        answered += usize::from(reply(&shards, &line.join(" "), Proto::Resp2, 1000).starts_with('['));
    }
    assert!(answered > 100, "{answered}");
}
