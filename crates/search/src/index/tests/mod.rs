//! Tests of extraction, scores and memory. Expected values were recorded from RediSearch 2.10, except where noted.

mod model;

use std::sync::{Arc, LazyLock};

use super::*;
use crate::base::{HashSeed, Rng};
use crate::query::{Query, QueryOptions, Scorer};
use crate::schema::Language;
use crate::storage::{Encoding, NewValue, Object, OwnedEntry, Type};
use crate::types::hash::{self, FieldTtl};
use crate::types::{Limits, json};
use crate::{Progress, Scope};

const NOW_MS: i64 = 1000;
const SCOPE: Scope<'static> = Scope { now_ms: NOW_MS, read: &|_| None, allows: None };

fn index_of(definition: &str) -> Index {
    Index::new(Arc::new(Schema::from_line(&format!("i {definition}")).unwrap()), 1)
}

fn hash_entry<'a>(key: &[u8], fields: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> OwnedEntry {
    static SEED: LazyLock<HashSeed> = LazyLock::new(|| HashSeed::new(1));
    let mut entry = OwnedEntry::new(key, hash::NEW, Type::Hash, None, 0);
    for (name, value) in fields {
        hash::set(&mut entry.edit(), name.as_bytes(), value, FieldTtl::Clear, Limits::new(128, 64), *SEED);
    }
    entry
}

fn json_entry(key: &[u8], text: &str) -> OwnedEntry {
    let object = Object::Module(Box::new(json::Document::parse(text.as_bytes()).unwrap()));
    OwnedEntry::new(key, NewValue::Object(Encoding::Module, object.into()), Type::Json, None, 0)
}

fn put(index: &mut Index, entry: &OwnedEntry) {
    index.update(entry.read().key(), Some(entry.read()), &mut Budget::step());
}

fn put_hash(index: &mut Index, key: &str, fields: &[(&str, &str)]) {
    put(index, &hash_entry(key.as_bytes(), fields.iter().map(|(name, value)| (*name, value.as_bytes()))));
}

fn matcher_of(index: &Index, text: &str, scorer: Option<Scorer>) -> Matcher {
    let mut options = QueryOptions::default();
    options.dialect = 2;
    let query = Query::parse(text.as_bytes(), index.schema(), &options).unwrap();
    Matcher::compile(index, &query, scorer, index.schema().language, Default::default()).unwrap()
}

/// The keys and scores of the matches, and the number of steps.
fn run(index: &Index, mut matcher: Matcher) -> (Vec<(String, f64)>, usize) {
    let (mut found, mut steps) = (Vec::new(), 1);
    let sink = &mut |matched: Match<'_>, _: &mut Budget| {
        found.push((String::from_utf8_lossy(index.key(matched.doc)).into_owned(), matched.score));
    };
    while matcher.step(index, SCOPE, &mut Budget::step(), sink).unwrap() == Progress::More {
        steps += 1;
    }
    (found, steps)
}

fn keys(index: &Index, text: &str) -> Vec<String> {
    run(index, matcher_of(index, text, None)).0.into_iter().map(|(key, _)| key).collect()
}

fn last_error(index: &Index) -> String {
    index.stats().last_error.map_or(String::new(), |(reason, _)| reason)
}

#[test]
fn an_index_can_be_freed_by_another_thread() {
    fn is_send<T: Send>(index: T) -> T {
        index
    }
    assert_eq!(is_send(index_of("SCHEMA t TEXT")).stats().documents, 0);
}

#[test]
fn the_stems_of_other_languages_are_released_with_their_words() {
    let mut rng = Rng::new(1);
    let mut index = index_of("LANGUAGE_FIELD l SCHEMA t TEXT");
    for _ in 0..2000 {
        let mut pick = |choices: [&'static str; 4]| choices[rng.below(4) as usize];
        let (key, language) = (pick(["a", "b", "c", "d"]), pick(["german", "french", "english", "none"]));
        put_hash(
            &mut index,
            key,
            &[("l", language), ("t", pick(["kinder kinds", "chevaux kinder", "kind", "running"]))],
        );
        index.update(pick(["a", "b", "x", "y"]).as_bytes(), None, &mut Budget::step());
        index.check_invariants();
    }
    for key in [b"a", b"b", b"c", b"d"].iter() {
        index.update(*key, None, &mut Budget::step());
    }
    assert_eq!((index.stats().terms, index.stats().records), (0, 0));
}

#[test]
fn a_hash_with_an_invalid_value_is_removed_and_counted() {
    let vector = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    for (kind, valid, invalid, reason) in [
        ("NUMERIC", "0x10", "1 ", "Invalid numeric value: '1 '"),
        ("NUMERIC NOINDEX", "-inf", "nan", "Invalid numeric value: 'nan'"),
        ("GEO", "1, 2", "1 ,2", "Invalid geo string"),
        ("GEO", "1 2", "0,86", "Invalid geo coordinates: 0.000000, 86.000000"),
        (vector, "12345678", "1234", "Could not add vector with blob size 4 (expected size 8)"),
    ] {
        let mut index = index_of(&format!("SCHEMA t TEXT f {kind}"));
        put_hash(&mut index, "k", &[("t", "word"), ("f", valid)]);
        assert_eq!(keys(&index, "word"), ["k"]);
        put_hash(&mut index, "k", &[("t", "word"), ("f", invalid)]);
        let stats = index.stats();
        assert_eq!((stats.documents, stats.records, stats.failures), (0, 0, 1));
        assert_eq!(stats.last_error, Some((reason.into(), b"k".to_vec())));
    }
}

#[test]
fn json_values_are_indexed_by_their_types() {
    let vector = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    // Each expected outcome is either a query that must match the document, or the start of the indexing error.
    for (path, kind, value, outcome) in [
        ("$.f", "TEXT", "null", Ok("-ismissing(@f)")),
        ("$.f", "TEXT", "[]", Ok("-ismissing(@f)")),
        ("$.f[*]", "TEXT", "[]", Ok("ismissing(@f)")),
        ("$.f[*]", "TEXT", r#"[["aa"]]"#, Ok("aa")),
        ("$.f", "TEXT", r#"["aa bb",null,"cc"]"#, Ok(r#""aa bb" cc -"bb cc""#)),
        ("$.f", "TEXT INDEXEMPTY", r#"["aa",""]"#, Ok(r#"@f:"""#)),
        ("$.f", "TEXT", "true", Err("Invalid JSON type: Boolean")),
        ("$.f", "TEXT", "1.5", Err("Invalid JSON type: Numeric")),
        ("$.f", "TEXT", "{}", Err("Invalid JSON type: Object")),
        ("$.f", "TAG", "true", Ok("@f:{true}")),
        ("$.f", "TAG", r#""A,b""#, Ok(r"@f:{a\,b} -@f:{a}")),
        ("$.f", "TAG SEPARATOR ,", r#"["a"," B ,c"]"#, Ok("@f:{a} @f:{b} @f:{c}")),
        ("$.f", "TAG", r#"[true,"x"]"#, Err("TEXT/TAG fields can only contain strings or nulls")),
        ("$.f", "NUMERIC", "[1,null,3]", Ok("@f:[3 3] -@f:[2 2]")),
        ("$.f", "NUMERIC", r#""1""#, Err("Invalid JSON type: String")),
        ("$.f[*]", "NUMERIC", "[[1,2],[3,4]]", Err("NUMERIC fields can only contain numeric or nulls")),
        ("$.f", "GEO", r#"["1,2","3,4"]"#, Ok("@f:[3 4 1 m]")),
        ("$.f[*]", vector, "[[1,2],null,[3,4]]", Ok("*")),
        ("$.f", vector, "[]", Err("Empty array for vector field")),
        ("$.f", vector, "[1,2,3]", Err("Invalid vector length. Expected 2, got 3")),
    ] {
        let mut index = index_of(&format!("ON JSON SCHEMA {path} AS f {kind} INDEXMISSING"));
        put(&mut index, &json_entry(b"k", &format!(r#"{{"f":{value}}}"#)));
        match outcome {
            Ok(query) => assert_eq!(keys(&index, query), ["k"], "{path} {kind} {value}"),
            Err(reason) => assert!(last_error(&index).starts_with(reason), "{path} {kind} {value}"),
        }
        put_hash(&mut index, "k", &[("f", "1")]);
        assert!(!index.contains(b"k"));
    }
}

#[test]
fn sort_values_are_normalized_unless_case_matters() {
    let mut index =
        index_of("SCHEMA t TEXT SORTABLE u TEXT SORTABLE UNF g TAG CASESENSITIVE SORTABLE n NUMERIC x TEXT");
    put_hash(&mut index, "k", &[("t", " Aa-B"), ("u", "Aa"), ("g", "Cc,D"), ("n", "2.5"), ("x", "y")]);
    let doc = index.documents.keys.find(b"k").unwrap();
    let text = |text: &'static str| Some(SortValue::Text(text.as_bytes()));
    let expected = [text(" aa-b"), text("Aa"), text("Cc,D"), Some(SortValue::Number(2.5)), None];
    assert_eq!([0, 1, 2, 3, 4].map(|field| index.sort_value(doc, field)), expected);
    put_hash(&mut index, "k", &[("t", "")]);
    assert_eq!([0, 1, 3].map(|field| index.sort_value(doc, field)), [text(""), None, None]);
}

#[test]
fn added_fields_are_indexed_by_the_next_update() {
    let mut index = index_of("SCHEMA t TEXT NOSTEM");
    let fields = [("t", "running"), ("u", "running late"), ("g", "x")];
    put_hash(&mut index, "k", &fields);
    index.extend(Arc::new(Schema::from_line("i SCHEMA t TEXT NOSTEM u TEXT g TAG").unwrap()));
    assert!(keys(&index, "runs | late | @g:{x}").is_empty());
    put_hash(&mut index, "k", &fields);
    assert_eq!(keys(&index, "runs late @g:{x}"), ["k"]);
    index.check_invariants();
}

#[test]
fn a_hash_expires_with_its_last_field() {
    let mut index = index_of("SCHEMA t TEXT");
    let mut entry = hash_entry(b"k", [("t", &b"word"[..]), ("other", b"1")]);
    hash::set_expire(&mut entry.edit(), b"t", Some(NOW_MS - 2));
    for (expire_at, count) in [(NOW_MS, 1), (NOW_MS - 1, 0)] {
        hash::set_expire(&mut entry.edit(), b"other", Some(expire_at));
        put(&mut index, &entry);
        assert_eq!((keys(&index, "*").len(), keys(&index, "word").len()), (count, 0));
    }
}

#[test]
fn legacy_scores_equal_those_of_redisearch() {
    let mut index = index_of("SCORE_FIELD s SCHEMA t TEXT WEIGHT 2 u TEXT w TEXT WEIGHT 0.5 NOSTEM g TAG n NUMERIC");
    let text = "hello running world the hello";
    put_hash(&mut index, "a", &[("t", text), ("u", "runs hello far"), ("g", "x,y"), ("n", "1"), ("s", "0.5")]);
    put_hash(&mut index, "b", &[("t", "world"), ("u", "run away"), ("g", "x"), ("n", "2")]);
    put_hash(&mut index, "c", &[("w", "running help"), ("g", "z"), ("n", "3")]);
    put_hash(&mut index, "d", &[("n", "4")]);
    let check = |scorer, query, expected: &[f64]| {
        let (found, _) = run(&index, matcher_of(&index, query, Some(scorer)));
        assert_eq!(found.iter().map(|(_, score)| *score).collect::<Vec<_>>(), expected, "{scorer:?} {query}");
    };
    check(Scorer::Bm25, "@u:hello", &[0.6134969230930971]);
    check(Scorer::Bm25, "running", &[0.5825242576865208, 0.481927696307766, 0.240963848153883]);
    check(Scorer::Bm25, "world @n:[1 1]", &[0.3146566766391151]);
    check(Scorer::Bm25, "@g:{x|y}", &[0.3614457722308245, 0.240963848153883]);
    check(Scorer::TfIdf, "running", &[0.6, 1.0, 1.0]);
    check(Scorer::TfIdf, "hel*", &[1.0, 2.0]);
    check(Scorer::TfIdf, "world ~hello", &[1.2, 1.0]);
    check(Scorer::TfIdf, "(hello far)=>{$weight:3}", &[3.6]);
    check(Scorer::TfIdfDocNorm, "running", &[0.2727272727272727, 0.5, 0.5]);
    check(Scorer::DisMax, "hello|far", &[5.0]);
    check(Scorer::DisMax, "hello far", &[6.0]);
    check(Scorer::DisMax, "world -hello", &[2.0]);
    check(Scorer::DocScore, "world", &[0.5, 1.0]);
}

#[test]
fn distant_words_lower_legacy_scores() {
    let mut index = index_of("SCHEMA t TEXT");
    put_hash(&mut index, "a", &[("t", "aa xx xx bb xx xx xx cc")]);
    put_hash(&mut index, "b", &[("t", "cc bb aa")]);
    put_hash(&mut index, "c", &[("t", "aa xx xx xx xx bb aa xx xx bb")]);
    put_hash(&mut index, "d", &[("t", "bb xx xx aa xx xx xx xx xx bb bb")]);
    let (found, _) = run(&index, matcher_of(&index, "aa bb cc", Some(Scorer::TfIdf)));
    assert_eq!(found, [("a".into(), 3.0 / 5.0 / 7.0), ("b".into(), 3.0 / 2.0)]);
}

#[test]
fn a_pattern_with_too_many_terms_still_finds_every_document() {
    let mut index = index_of("SCHEMA g TAG");
    let documents = matcher::EXPANSIONS_MAX / 20 + 10;
    for doc in 0..documents {
        let tags: Vec<String> = (0..20).map(|tag| format!("tag{doc}x{tag}")).collect();
        put_hash(&mut index, &doc.to_string(), &[("g", &tags.join(","))]);
    }
    put_hash(&mut index, "other", &[("g", "other")]);
    for query in ["@g:{tag*}", "@g:{*ag*}"] {
        let (found, steps) = run(&index, matcher_of(&index, query, None));
        assert_eq!(found.len(), documents);
        assert!(steps > 10);
    }
}

#[test]
fn memory_does_not_grow_under_churn_and_is_freed_with_the_documents() {
    let mut index = index_of("SCHEMA t TEXT SORTABLE g TAG n NUMERIC p GEO m TAG INDEXMISSING");
    let mut levels = Vec::new();
    for id in 0..12_000 {
        let (text, point) = (format!("common words{id}ing and more text"), format!("{},1", id % 180));
        let fields = [("t", &*text), ("g", &format!("all,{id}")), ("n", &id.to_string()), ("p", &point)];
        put_hash(&mut index, &format!("key:{id}"), &fields);
        index.update(format!("key:{}", id - 1500).as_bytes(), None, &mut Budget::step());
        if id % 3000 == 2999 {
            levels.push(index.stats().memory_bytes);
        }
    }
    index.check_invariants();
    assert!(levels.iter().all(|&level| level < levels[0] + levels[0] / 20), "{levels:?}");
    (0..12_000).for_each(|id| index.update(format!("key:{id}").as_bytes(), None, &mut Budget::step()));
    let stats = index.stats();
    assert_eq!((stats.documents, stats.terms, stats.records), (0, 0, 0));
    assert!(stats.memory_bytes < 8192, "{stats:?}");
}

#[test]
fn memory_follows_the_documents_that_remain_after_scattered_deletions() {
    let mut index =
        index_of("SCHEMA t TEXT SORTABLE g TAG n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2");
    for id in 0..10_000 {
        let fields = [("t", &*format!("words{id}ing text")), ("g", &format!("all,{id}")), ("n", &id.to_string())];
        put_hash(&mut index, &format!("key:{id}"), &[&fields[..], &[("v", "AAAABBBB")]].concat());
    }
    let full = index.stats().memory_bytes;
    for id in (0..10_000).filter(|id| id % 100 != 0) {
        index.update(format!("key:{id}").as_bytes(), None, &mut Budget::step());
    }
    index.check_invariants();
    assert!(index.stats().memory_bytes < full / 25, "{:?} of {full}", index.stats());
    assert_eq!(keys(&index, "text @g:{all} @n:[100 +inf]").len(), 99);
}

#[test]
fn a_document_pays_only_for_the_fields_that_it_has() {
    let fields: Vec<_> = (0..300).map(|n| format!("f{n} {}", ["TAG SORTABLE", "NUMERIC"][n % 10 / 9])).collect();
    let mut index = index_of(&format!("SCHEMA {}", fields.join(" ")));
    for id in 0..3000 {
        put_hash(&mut index, &format!("key:{id}"), &[(&format!("f{}", id % 300), "1")]);
    }
    index.check_invariants();
    assert!(index.stats().memory_bytes < 400 * 3000, "{:?}", index.stats());
    assert_eq!(keys(&index, "@f7:{1} | @f9:[0 2]").len(), 20);
}

#[test]
fn a_word_finds_its_other_forms() {
    for (language, text, query) in [
        ("russian", "самолёт", "самолет"),
        ("russian", "самолеты", "самолёт"),
        ("dutch", "lichamelijke", "lichamelijk"),
        ("greek", "ανθρώπους", "άνθρωποι"),
        ("arabic", "الكتاب", "كتاب"),
        ("indonesian", "bukunya", "buku"),
    ] {
        let mut index = index_of(&format!("LANGUAGE {language} SCHEMA t TEXT"));
        put_hash(&mut index, "k", &[("t", text)]);
        assert_eq!(keys(&index, query), ["k"], "{language}");
    }
}

#[test]
fn no_word_makes_a_stemmer_panic() {
    let scripts = [
        "aeinrstuyklm",
        "aeiışğüçélànr",
        "αεηιοςσυντμάέ",
        "аеёиймнотья",
        "الونيهةتمكب",
        "அகமளனி்ுைாத",
        "ािेोंकनरहत",
        "աեիոնրւց",
        "אװױײןעטנג",
    ];
    let mut rng = Rng::new(1);
    for (name, language) in Language::NAMES {
        for script in scripts.map(|script| script.chars().chain(['a']).collect::<Vec<_>>()) {
            for _ in 0..300 {
                let word: String =
                    (0..rng.below(10)).map(|_| script[rng.below(script.len() as u64) as usize]).collect();
                assert!(str::from_utf8(&full_text::stem(language, word.as_bytes())).is_ok(), "{name}: {word}");
            }
        }
    }
}

/// Unlike Russet, RediSearch splits Chinese with a dictionary, so it finds only whole words.
#[test]
fn chinese_is_found_without_a_dictionary() {
    let mut index = index_of("LANGUAGE chinese SCHEMA t TEXT u TEXT");
    put_hash(&mut index, "a", &[("t", "这款手机支持无线充电，电池很耐用")]);
    put_hash(&mut index, "b", &[("t", "新款iPhone15手机\nＵＳＢ接口"), ("u", "池塘边的电线")]);
    put_hash(&mut index, "c", &[("t", "这款充电电池耐用，支持无人机和手电")]);
    for (query, expected) in [
        ("电池", "ac"),
        ("池", "abc"),
        ("池电", ""),
        ("用支", ""),
        ("\"耐用支持\"", ""),
        ("\"耐用，支持\"", "c"),
        ("\"电池 耐用\"", "c"),
        ("@t:电线", ""),
        ("无线充电", "a"),
        ("手机电池", "a"),
        ("耐用电池", "ac"),
        ("支持无线充电器", ""),
        ("支持很无线", ""),
        ("\"电池耐用\"", "c"),
        ("手机，电池。", "a"),
        ("手机 -电池", "b"),
        ("iphone15 usb", "b"),
        ("ｉＰｈｏｎｅ15手机", "b"),
        ("新款iph*", "b"),
        ("电池*", "ac"),
        ("%电池% | %iphone16%", "abc"),
        ("(手机 支持无线充电 电池)=>{$slop:1;$inorder:true}", "a"),
        ("(手机 电池)=>{$slop:5}", ""),
    ] {
        assert_eq!(keys(&index, query).concat(), expected, "{query}");
    }
    let (found, _) = run(&index, matcher_of(&index, "电池耐用", Some(Scorer::Bm25Std)));
    assert!(found[1].1 > 1.5 * found[0].1, "{found:?}");
    index.check_invariants();
}
