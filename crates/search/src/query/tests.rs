//! Queries and their trees. Unless a test says otherwise, the trees are those that FT.EXPLAIN of RediSearch 2.10 shows.

use std::ops::Bound;

use super::*;
use crate::base::Rng;
use crate::resp::CommandError;
use crate::schema::Schema;

fn schema() -> Schema {
    Schema::from_line(
        "i SCHEMA t TEXT u TEXT INDEXEMPTY g TAG INDEXEMPTY INDEXMISSING cs TAG CASESENSITIVE n NUMERIC loc GEO \
         v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2 y TAG SORTABLE NOINDEX",
    )
    .unwrap()
}

fn options(line: &str) -> Result<QueryOptions, CommandError> {
    let arguments: Vec<_> = line.split_whitespace().map(str::as_bytes).collect();
    let (mut options, mut args) = (QueryOptions::default(), &arguments[..]);
    while options.take(&mut args)? {}
    assert!(args.is_empty());
    Ok(options)
}

/// Parses a query and prints its tree in the syntax of dialect 2, with every operator in parentheses. Returns the
/// error's text if the query is invalid.
fn explain(text: &str, option_line: &str) -> String {
    let (schema, options) = (schema(), options(&format!("PARAMS 6 p xy k 2 s Foo-b {option_line}")).unwrap());
    match Query::parse(text.as_bytes(), &schema, &options) {
        Ok(Query { filter, knn: None }) => show(&filter, &schema),
        Ok(Query { filter, knn: Some(Knn { k, ef_runtime, alias, .. }) }) => {
            format!("{} KNN {k} {ef_runtime:?} {}", show(&filter, &schema), alias.escape_ascii())
        }
        Err(error) => error.to_string(),
    }
}

fn show(node: &Node, schema: &Schema) -> String {
    let name = |id: &FieldId| schema.fields[usize::from(*id)].name.escape_ascii().to_string();
    let modifier = |fields: &[FieldId]| if let [id] = fields { format!("@{}:", name(id)) } else { String::new() };
    let join = |children: &[Node], separator| {
        format!("({})", children.iter().map(|child| show(child, schema)).collect::<Vec<_>>().join(separator))
    };
    let bound = |bound: &Bound<f64>| match bound {
        Bound::Included(number) => format!("{number}"),
        Bound::Excluded(number) => format!("({number}"),
        Bound::Unbounded => unreachable!(),
    };
    match node {
        Node::All => "(*)".to_owned(),
        Node::Nothing => "nothing".to_owned(),
        Node::And(children) => join(children, " "),
        Node::Near(Proximity { slop, is_ordered }, children) => {
            let slop = slop.map_or("-1".to_owned(), |slop| slop.to_string());
            format!("{}=>{{$slop:{slop};$inorder:{is_ordered}}}", join(children, " "))
        }
        Node::Or(children) => join(children, "|"),
        Node::Not(child) => format!("-{}", show(child, schema)),
        Node::Optional(child) => format!("~{}", show(child, schema)),
        Node::Weighted(weight, child) => format!("({})=>{{$weight:{weight}}}", show(child, schema)),
        Node::Word { fields, pattern: Pattern::Exact(word), stems: false } => {
            format!("{}\"{}\"", modifier(fields), String::from_utf8_lossy(word))
        }
        Node::Word { fields, pattern, .. } => format!("{}{}", modifier(fields), show_pattern(pattern)),
        Node::Phrase { fields, words } => format!("{}\"{}\"", modifier(fields), words.join(&b' ').escape_ascii()),
        Node::Ideographs { characters, .. } => String::from_utf8_lossy(&characters.concat()).into_owned(),
        Node::Tag { field, patterns } => {
            format!("@{}:{{{}}}", name(field), patterns.iter().map(show_pattern).collect::<Vec<_>>().join("|"))
        }
        Node::Numeric { field, min, max } => format!("@{}:[{} {}]", name(field), bound(min), bound(max)),
        Node::Geo { field, longitude, latitude, radius_m } => {
            format!("@{}:[{longitude} {latitude} {radius_m} m]", name(field))
        }
        Node::Missing(field) => format!("ismissing(@{})", name(field)),
        Node::VectorRange { radius, epsilon, alias, .. } => {
            format!("RANGE {radius} {epsilon:?} {}", alias.as_deref().unwrap_or_default().escape_ascii())
        }
    }
}

fn show_pattern(pattern: &Pattern) -> String {
    let (before, text, after) = match pattern {
        Pattern::Exact(text) => ("", text, ""),
        Pattern::Prefix(text) => ("", text, "*"),
        Pattern::Suffix(text) => ("*", text, ""),
        Pattern::Infix(text) => ("*", text, "*"),
        Pattern::Wildcard(text) => ("w'", text, "'"),
        Pattern::Fuzzy(text, edits) => (&"%%%"[..*edits], text, &"%%%"[..*edits]),
    };
    format!("{before}{}{after}", String::from_utf8_lossy(text))
}

fn check(option_line: &str, cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        assert_eq!(explain(text, option_line), *expected, "{text}");
    }
}

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.below(choices.len() as u64) as usize]
}

#[test]
fn precedence_depends_on_the_dialect() {
    let cases = [
        ("aa bb | cc dd", "((aa bb)|(cc dd))", "((aa bb)|(cc dd))"),
        ("(aa) (bb)| (cc) (dd)", "(aa (bb|cc) dd)", "((aa bb)|(cc dd))"),
        ("aa bb | (cc) dd", "(((aa bb)|cc) dd)", "((aa bb)|(cc dd))"),
        ("aa bb* | cc", "(aa (bb*|cc))", "((aa bb*)|cc)"),
        ("aa the | bb", "(aa bb)", "(aa|bb)"),
        ("-aa bb | cc", "-((aa bb)|cc)", "((-aa bb)|cc)"),
        ("-@g:{x} @n:[1 2]", "-(@g:{x} @n:[1 2])", "(-@g:{x} @n:[1 2])"),
        ("-aa (bb) -cc ~dd", "(-(aa bb) -cc ~dd)", "(-aa bb -cc ~dd)"),
        ("-aa \"bb cc\"", "(-aa \"bb cc\")", "(-aa \"bb cc\")"),
        ("~aa -bb", "~(aa -bb)", "(~aa -bb)"),
        ("@t:aa|bb cc", "(@t:aa|(@t:bb @t:cc))", "(@t:aa|(bb cc))"),
        ("@t:aa bb the cc", "(@t:aa @t:bb cc)", "(@t:aa bb cc)"),
        ("@t:(aa) bb", "(@t:aa bb)", "(@t:aa bb)"),
        ("@t:aa | @u:bb", "(@t:aa|nothing)", "(@t:aa|@u:bb)"),
        ("@t:-aa bb", "-(@t:aa @t:bb)", "(-@t:aa bb)"),
        ("aa bb=>{$weight:2;}", "((aa bb))=>{$weight:2}", "(aa (bb)=>{$weight:2})"),
        ("@t:(@g:{x})", "@g:{x}", "Syntax error at offset 4 near g"),
        ("(*)", "Syntax error at offset 1 near ", "(*)"),
        ("$zz", "Syntax error at offset 0 near zz", "No such parameter `zz`"),
        ("@n:[1]", "Syntax error at offset 5 near 1", "@n:[1 1]"),
    ];
    for (text, first, later) in cases {
        assert_eq!(explain(text, "DIALECT 1"), first, "{text}");
        (2..=4).for_each(|dialect| assert_eq!(explain(text, &format!("DIALECT {dialect}")), later, "{text}"));
    }
}

#[test]
fn terms_are_the_same_in_every_dialect() {
    let cases = [
        ("*", "(*)"),
        ("", "nothing"),
        ("Aa.bb,ÇC/dd_e'f", "(aa bb çc dd_e f)"),
        ("aa-bb", "(aa -bb)"),
        (r"aa\-bb\ c", "aa-bb c"),
        ("12ab 1.5x 1e-3", "(12ab 1.5 x 1e-3)"),
        ("aa*bb *cc *dd*", "(aa* bb *cc *dd*)"),
        ("\"Aa\"", "\"aa\""),
        ("%Aa%%%bb%% @t:% the % %%%12%%%", "(%aa% %%bb%% @t:%the% %%%12%%%)"),
        ("%aa bb%", "Syntax error at offset 4 near bb"),
        ("%aa*%", "Syntax error at offset 1 near aa"),
        ("%%%%aa%%%%", "Syntax error at offset 3 near "),
        ("@g:{%aa%}", "Syntax error at offset 4 near g"),
        ("@t:(the) @g:{x} -the", "@g:{x}"),
        ("@t|u : aa", "aa"),
        (r"@g:{Aa   bb | cc\ d\@e | the | 1.50 | a.b}", "@g:{aa bb|cc d@e|the|1.50|a b}"),
        (r"@cs:{A\-a*|*Bb|*cc*}", "@cs:{A-a*|*Bb|*cc*}"),
        ("@y:{x}", "nothing"),
        ("@n:[(1 +inf] @n:[-inf,(-2.5e3]", "(@n:[(1 inf] @n:[-inf (-2500])"),
        ("@loc:[-1.5 2 3 KM]", "@loc:[-1.5 2 3000 m]"),
        ("@t:(aa|bb) => { $weight: 0.5 }", "((@t:aa|@t:bb))=>{$weight:0.5}"),
        ("aa:bb", "Syntax error at offset 2 near aa"),
        ("* aa", "Syntax error at offset 2 near aa"),
        ("@g:{}", "Syntax error at offset 4 near g"),
        ("@g:{a|}", "Syntax error at offset 6 near a"),
        ("@loc:[200 2 3 km]", "Invalid GeoFilter lat/lon"),
        ("@loc:[1 2 0 km]", "Invalid GeoFilter radius"),
        ("(aa bb)=>{$slop:-1;$inorder:1}", "(aa bb)=>{$slop:-1;$inorder:true}"),
        ("(aa bb)=>{$slop:-2}", "Invalid value (-2) for `slop`"),
        ("(aa bb)=>{$inorder:x}", "Invalid value (x) for `inorder`"),
        ("aa=>{$foo:2}", "Invalid attribute foo"),
        ("aa=>{$weight:-2}", "Invalid value (-2) for `weight`"),
    ];
    check("DIALECT 1", &cases);
    check("DIALECT 2", &cases);
}

#[test]
fn dialect_2_adds_parameters_quotes_and_vectors() {
    let needs_indexempty = "Use `INDEXEMPTY` in field creation in order to index and query for empty strings";
    check(
        "DIALECT 2",
        &[
            ("@t:$s @g:{$s* | $k $s}", "(@t:foo-b @g:{foo-b*|2 foo-b})"),
            ("@n:[-$k ($k]", "@n:[-2 (2]"),
            ("@n:[$s 1]", "Bad lower range: Foo-b"),
            ("@n>1 @n<=-$k @n!=3", "(@n:[(1 inf] @n:[-inf -2] -@n:[3 3])"),
            (r#"@g:{"A-b \"c" | "d"* | w'E?\*'}"#, r#"@g:{a-b "c|d*|w'e?\*'}"#),
            ("\"aa-bb, cc*\"", "\"aa bb cc\""),
            ("\"\" @g:{\"\"}", "(@u:\"\" @g:{})"),
            ("@t:\"\"", needs_indexempty),
            ("@cs:{\"\"}", needs_indexempty),
            ("-ismissing(@g)", "-ismissing(@g)"),
            ("ismissing(@t)", "'ismissing' requires field 't' to be defined with 'INDEXMISSING'"),
            ("*=>[KNN $k @v $p]", "(*) KNN 2 None __v_score"),
            ("the=>[KNN 2 @v $p]", "(*) KNN 2 None __v_score"),
            ("(@g:{x})=>[knn 3 @v $p EF_RUNTIME $k HYBRID_POLICY BATCHES BATCH_SIZE 9 as d]", "@g:{x} KNN 3 Some(2) d"),
            ("*=>[KNN 2 @v $p]=>{$yield_distance_as: d; $ef_runtime: 3}", "(*) KNN 2 Some(3) d"),
            ("@v:[VECTOR_RANGE 0.5 $p]=>{$YIELD_DISTANCE_AS: d; $EPSILON: 0.1} aa", "(RANGE 0.5 Some(0.1) d aa)"),
            ("*=>[KNN 2 @v $p AS t]", "Property `t` already exists in schema"),
            (
                "*=>[KNN 2 @v $k]",
                "Error parsing vector similarity query: query vector blob size (1) does not match index's expected size (2).",
            ),
        ],
    );
}

#[test]
fn russet_differs_from_redisearch_2_10() {
    check(
        "DIALECT 2",
        &[
            ("\"running the dog\" | \"the\"", "(\"running dog\"|nothing)"),
            ("@u:'' 'aa bb' it's john's", "(@u:\"\" \"aa bb\" s john s)"),
            ("@n:[.5 1]", "@n:[0.5 1]"),
            ("aa bb=>[KNN 2 @v $p AS d]", "(aa bb) KNN 2 None d"),
            ("aa @zz:{x}", "Unknown field at offset 3 near zz"),
            ("@t:[1 2]", "Expected a NUMERIC field at offset 0 near t"),
            ("(aa bb)=>{$slop:1} cc", "((aa bb)=>{$slop:1;$inorder:false} cc)"),
            ("aa=>{$phonetic:true}", "ERR $phonetic is not supported"),
            ("@loc:[within $p]", "ERR WITHIN is not supported"),
        ],
    );
    check("DIALECT 1", &[("@zz:{x} | @t:[1 2] | @g:aa", "(nothing|nothing|nothing)")]);
}

/// Unlike Russet, RediSearch in dialect 1 drops the plus sign of a number.
#[test]
fn a_tag_keeps_the_sign_of_a_number() {
    let cases = [
        ("@g:{+4930123456}", "@g:{+4930123456}"),
        ("@g:{+49* | -5 | +1.5e3 | 1 +2}", "@g:{+49*|-5|+1.5e3|1 +2}"),
        ("@g:{+inf | -inf | +info | +a}", "@g:{+inf|-inf|info|a}"),
        ("@g:{+1}=>{$weight:+2} +3 @n:[+4 +inf]", "((@g:{+1})=>{$weight:2} 3 @n:[4 inf])"),
    ];
    check("DIALECT 1", &cases);
    check("DIALECT 2", &cases);
}

#[test]
fn options_affect_words() {
    check("VERBATIM NOSTOPWORDS", &[("the aa", "(\"the\" \"aa\")")]);
    check("INFIELDS 2 u zz", &[("aa @t:bb", "(@u:aa nothing)")]);
    for (line, expected) in [
        ("DIALECT 5", "DIALECT requires a non negative integer >=1 and <= 4"),
        ("TIMEOUT -1", "TIMEOUT requires a non negative integer"),
        ("SCORER x", "No such scorer x"),
        ("PARAMS 3 a b c", "Parameters must be specified in PARAM VALUE pairs"),
        ("PARAMS 4 a b a c", "Duplicate parameter `a`"),
        ("slop x", "Bad arguments for SLOP: Could not convert argument to expected type"),
        ("expander x", "ERR EXPANDER x is not supported"),
    ] {
        assert_eq!(options(line).unwrap_err().to_string(), expected);
    }
}

#[test]
fn limits_are_refused() {
    for dialect in ["DIALECT 1", "DIALECT 2"] {
        let nested = |depth| explain(&format!("{}aa{}", "(".repeat(depth), ")".repeat(depth)), dialect);
        assert_eq!(nested(DEPTH_MAX), "aa");
        assert!(nested(DEPTH_MAX + 1).contains("too many levels"));
        assert!(explain(&"-~".repeat(DEPTH_MAX), dialect).contains("too many levels"));
        assert!(explain(&"b ".repeat(TOKENS_MAX + 1), dialect).contains("too many terms"));
    }
    assert!(explain(&format!("\"{}\"", "b ".repeat(TOKENS_MAX)), "").contains("too many terms"));
    assert!(explain(&"b ".repeat(NEAR_OPERANDS_MAX + 1), "SLOP 1").contains("too many operands"));
    assert!(explain(&"b".repeat(QUERY_BYTES_MAX + 1), "").contains("too many bytes"));
    assert!(explain("*=>[KNN 1000001 @v $p]", "DIALECT 2").contains("too many neighbors"));
    let large = options(&format!("DIALECT 2 PARAMS 2 p {}", "x".repeat(SUBSTITUTED_BYTES_MAX / 2 + 1))).unwrap();
    assert!(Query::parse(b"@cs:{$p|$p}", &schema(), &large).unwrap_err().to_string().contains("bytes of parameters"));
}

#[test]
fn random_queries_round_trip() {
    fn random_query(rng: &mut Rng, depth: u64) -> String {
        let leaves = ["aa", "@t:bb*", "@u:\"cc dd\"", "@g:{x|*y}", "@n:[(1 inf]", "@loc:[1 2 3 km]", "the", "(*)"];
        match rng.below(depth.min(6) + 1) {
            0 => pick(rng, &leaves).to_owned(),
            1 => format!("{}{}", pick(rng, &["-", "~"]), random_query(rng, depth - 1)),
            2 => format!("({}){}", random_query(rng, depth - 1), pick(rng, &["", "=>{$weight:2}"])),
            _ => {
                format!("{}{}{}", random_query(rng, depth - 1), pick(rng, &[" ", " | "]), random_query(rng, depth - 1))
            }
        }
    }
    let (mut rng, schema, options) = (Rng::new(4), schema(), options("DIALECT 2").unwrap());
    for _ in 0..1000 {
        let text = random_query(&mut rng, 6);
        let query = Query::parse(text.as_bytes(), &schema, &options).unwrap();
        if query.filter != Node::Nothing {
            assert_eq!(Query::parse(show(&query.filter, &schema).as_bytes(), &schema, &options), Ok(query), "{text}");
        }
    }
}

#[test]
fn random_text_never_panics() {
    let fragments: Vec<_> =
        r#"( ) { } [ ] | - ~ : ; * % " ' w' \ $ @ . 1 e aa the é $p $k @t @t: @g:{ @n:[ @n >= => =>[KNN
        =>{$weight: @v @v:[VECTOR_RANGE inf ismissing( AS km"#
            .split_whitespace()
            .chain([" "; 8])
            .collect();
    let (mut rng, schema) = (Rng::new(5), schema());
    let dialects = [1, 2].map(|dialect| options(&format!("DIALECT {dialect} PARAMS 4 p xy k 2")).unwrap());
    let mut valid_count = 0;
    for _ in 0..20_000 {
        let text: String = (0..rng.below(9)).map(|_| pick(&mut rng, &fragments)).collect();
        valid_count +=
            dialects.iter().filter(|options| Query::parse(text.as_bytes(), &schema, options).is_ok()).count();
    }
    assert!(valid_count > 1000, "{valid_count}");
}
