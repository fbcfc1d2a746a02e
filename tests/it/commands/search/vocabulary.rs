//! Synonyms, dictionaries and spell checking.

use super::{ask, check_search, check_search3};
use crate::runner::TestNode;

const DOCUMENTS: &str = "
> FT.CREATE idx SCHEMA t TEXT u TEXT
OK
> HSET {a}1 t 'boy running'
(int) 1
> HSET {b}2 t child u box
(int) 2
> HSET {c}3 t kid u boy
(int) 2
> HSET {c}4 t other
(int) 1
";

#[test]
fn a_word_matches_the_members_of_its_own_groups() {
    check_search(&[
        DOCUMENTS,
        "
> FT.SYNUPDATE idx g1 Boy child
OK
> FT.SYNUPDATE idx g2 SKIPINITIALSCAN child kid
OK
> FT.SYNDUMP idx
[boy [g1] child [g1 g2] kid [g2]]
> FT.SEARCH idx @t:child LIMIT 0 0
[(int) 3]
> FT.SEARCH idx @t:boy LIMIT 0 0
[(int) 2]
> FT.SEARCH idx -@t:boy LIMIT 0 0
[(int) 2]
> FT.SEARCH idx @t:kid NOCONTENT SCORER TFIDF
[(int) 2 \"{c}3\" \"{b}2\"]
> FT.SEARCH idx @t:boy LIMIT 0 0 VERBATIM
[(int) 1]
> FT.SEARCH idx @t:boy LIMIT 0 0 EXPANDER SBSTEM
[(int) 1]
> FT.SEARCH idx run LIMIT 0 0 EXPANDER SYNONYM
[(int) 0]
> FT.SEARCH idx 'child running' RETURN 1 t HIGHLIGHT SLOP 0
[(int) 1 ... [t \"<b>boy</b> <b>running</b>\"]]
> FT.SYNUPDATE none g a
(error) SEARCH_INDEX_NOT_FOUND Index not found: none
> FT.DROPINDEX idx
OK
> FT.CREATE idx SCHEMA t TEXT
OK
> FT.SYNDUMP idx
[]
",
    ]);
}

#[test]
fn unknown_words_get_suggestions_from_the_index_and_dictionaries() {
    check_search(&[
        DOCUMENTS,
        "
> FT.DICTADD d Bog bog zzz bog
(int) 3
> FT.DICTDEL d bog none
(int) 1
> FT.DICTDEL none bog
(int) 0
> FT.DICTDUMP d
[Bog zzz]
> FT.SPELLCHECK idx 'boz child zzz' TERMS INCLUDE d
[[TERM boz [[0.5 boy] [0.25 box] [0 Bog]]] [TERM zzz [[0 zzz]]]]
> FT.SPELLCHECK idx '@t:boz zzz' TERMS EXCLUDE d DIALECT 2
[[TERM boz [[0.25 boy]]]]
> FT.SPELLCHECK idx 'Bog qqq' TERMS EXCLUDE d
[[TERM qqq []]]
> FT.SPELLCHECK idx chi DISTANCE 2
[[TERM chi [[0.25 child]]]]
> FT.SPELLCHECK idx chi DISTANCE 5
(error) DISTANCE must be between 1 and 4
> FT.SPELLCHECK idx chi TERMS INCLUDE none
(error) Dict does not exist: none
",
    ]);
    check_search3(&[
        DOCUMENTS,
        "
> FT.SPELLCHECK idx 'kit qqq'
{results: {kit: [{kid: (double) 0.25}], qqq: []}}
> FT.DICTDUMP none
~[]
",
    ]);
}

#[test]
fn large_dictionaries_are_read_in_steps_and_have_a_limit() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx SCHEMA t TEXT");
    let words: Vec<_> = (10_000..40_000).map(|number| format!("w{number}")).collect();
    for words in words.chunks(5000) {
        assert_eq!(node.ask(&format!("FT.DICTADD d {}", words.join(" "))), "(int) 5000");
    }
    node.send("b", b"FT.DICTDUMP d\r\n");
    assert_eq!(node.read("b"), None);
    assert_eq!(ask(&mut node, "FT.DICTDUMP d"), format!("[{}]", words.join(" ")));
    assert_eq!(ask(&mut node, "FT.SPELLCHECK idx x39999 TERMS INCLUDE d"), "[[TERM x39999 [[0 w39999]]]]");
    let reply = node.ask("EVAL \"return redis.pcall('FT.DICTADD', 'd', 'new', string.rep('x', 2^23))\" 0");
    assert!(reply.contains("too many bytes in dictionaries and synonyms"), "{reply}");
    assert_eq!(node.ask("FT.DICTDEL d new w10000"), "(int) 1");
}
