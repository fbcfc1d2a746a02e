//! Search: the parsers of definitions and requests, and the decoders of RDB records and of the results of other shards.

use russet_core::base::{HashSeed, UnixMillis};
use russet_core::resp::{Output, Proto, Reply};
use russet_data::persistence::convert;
use russet_data::persistence::rdb::{Item, RdbLoader, Reader};
use russet_search::catalog::{Catalog, Change};
use russet_search::evaluation::{Plan, ShardResult};
use russet_search::explain::explain;
use russet_search::schema::Definition;
use russet_search::{Budget, Dump, Index, Kind, Partial, Progress, Scope, Shards, WordChange};

const SCHEMA: &[u8] =
    b"idx\nSCHEMA\nt\nTEXT\nSORTABLE\nc\nTAG\nINDEXMISSING\nn\nNUMERIC\ng\nGEO\nv\nVECTOR\nFLAT\n6\nTYPE\nFLOAT32\nDIM\n1\nDISTANCE_METRIC\nL2";
/// The start of a file, up to the fields of an `ft_index0` record. The last byte is the encoding version.
const RECORD_HEAD: &[u8] = b"REDIS0011\xf7\x81\x7e\xdf\xe2\x9d\xd7\xb1\xd0";

fn lines(data: &[u8]) -> Vec<&[u8]> {
    data.split(|byte| *byte == b'\n').collect()
}

/// The arguments of FT.CREATE, one per line. An accepted definition is reproduced by its own arguments.
pub fn definition(data: &[u8]) {
    let mut catalog = Catalog::default();
    if catalog.apply(Change::Create, &lines(data)).is_ok() {
        check_definitions(&catalog);
    }
}

/// One byte that selects the encoding version, then the fields of an RDB record.
pub fn record(data: &[u8]) {
    let Some((selector, fields)) = data.split_first() else { return };
    let file = [RECORD_HEAD, &[21 + selector % 7], fields].concat();
    let options = convert::load_options(HashSeed::new(1), 1, UnixMillis(0));
    if let Ok(Some(Item::Catalog(catalog))) = RdbLoader::new(Reader::of_bytes(&file), options).next_item() {
        for definition in catalog.definitions() {
            check_definitions(&Catalog::new(0, vec![Definition { aliases: Vec::new(), ..definition.clone() }]));
        }
    }
}

/// The arguments of FT.SEARCH and FT.AGGREGATE after the index name, one per line. After a zero byte, the result of a shard.
pub fn request(data: &[u8]) {
    let (text, remote) = data.split_at(data.iter().position(|byte| *byte == 0).unwrap_or(data.len()));
    let catalog = example_catalog();
    for (command, kind) in [("ft.search", Kind::Search), ("ft.aggregate", Kind::Aggregate)] {
        run_query(&catalog, command, kind, &lines(text), remote.get(1..));
    }
}

/// Like `request`, for FT.HYBRID, FT.PROFILE, FT.SPELLCHECK and FT.EXPLAIN. A shard's result is the message that a
/// `Partial` carries.
pub fn evaluation(data: &[u8]) {
    let (text, remote) = data.split_at(data.iter().position(|byte| *byte == 0).unwrap_or(data.len()));
    let catalog = example_catalog();
    let args = lines(text);
    drop(explain(&catalog.definitions()[0], &args));
    let carrier = remote.get(1..).and_then(|message| postcard::to_vec(&([1_u8, 0, 0, 1], message)).ok());
    for command in ["ft.hybrid", "ft.profile", "ft.spellcheck"] {
        run_query(&catalog, command, Kind::Aggregate, &args, carrier.as_deref());
    }
}

fn example_catalog() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(Change::Create, &lines(SCHEMA)).expect("a schema");
    catalog.change_words(WordChange::Add, &[b"d", b"word"]).expect("a dictionary");
    catalog
}

/// Runs a query on an empty index, and merges its result with `remote`, the serialized `Partial` of another shard.
fn run_query(catalog: &Catalog, command: &str, kind: Kind, args: &[&[u8]], remote: Option<&[u8]>) {
    let definition = &catalog.definitions()[0];
    let index = Index::new(definition.schema.clone(), 1);
    let Ok(plan) = Plan::parse(command, kind, catalog, &definition.schema, args) else { return };
    let Ok(Some(mut collector)) = plan.collector(&index, Shards::Several) else { return };
    let scope = Scope { now_ms: 0, read: &|_| None, allows: None };

    let mut results = Vec::new();
    let mut steps = std::iter::repeat_with(|| collector.step(&index, scope, &|| 0, &mut Budget::step()));
    if let Some(Ok(local)) = steps.find_map(Result::transpose) {
        results.push(ShardResult::decode(&plan, local.encode()).expect("an encoded result can be decoded"));
    }
    if let Some(Ok(partial)) = remote.map(postcard::from_bytes::<Partial>) {
        let Ok(result) = ShardResult::decode(&plan, partial) else { return };
        results.push(result);
    }

    let Ok(mut merger) = plan.merger(definition, results) else { return };
    let mut steps = std::iter::repeat_with(|| merger.step(&mut Budget::step()));
    if steps.find(|step| !matches!(step, Ok(Progress::More))).is_some_and(|step| step.is_ok()) {
        let mut out = Output::default();
        while merger.write(&mut Reply::new(&mut out, Proto::Resp3), &|| 0, &mut Budget::step()) == Progress::More {}
        assert!(!out.is_empty());
    }
}

/// The items of an RDB file after its signature: definitions with their synonyms, vector options and dictionaries.
/// The catalog survives the transfer to another node.
pub fn catalog_file(data: &[u8]) {
    let (file, options) = ([b"REDIS0011", data].concat(), convert::load_options(HashSeed::new(1), 1, UnixMillis(0)));
    let mut loader = RdbLoader::new(Reader::of_bytes(&file), options);
    while let Ok(Some(Item::Catalog(catalog))) = loader.next_item() {
        check_definitions(&catalog);
        let synonyms = catalog.definitions().iter().map(|definition| Dump::of_synonyms(&definition.synonyms));
        for mut dump in synonyms.chain([Dump::of_dictionary(&catalog, b"d")]) {
            let mut out = Output::default();
            while dump.write(&mut Reply::new(&mut out, Proto::Resp2), &mut Budget::step()) == Progress::More {}
        }
    }
}

fn check_definitions(catalog: &Catalog) {
    assert_eq!(Catalog::decode(&catalog.encode()).ok().map(|copy| copy.stamp()), Some(catalog.stamp()));
}
