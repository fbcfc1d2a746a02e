//! Suggestion dictionaries. The replies were recorded from RediSearch 2.10, but an emptied key is deleted, as in
//! Redis 8.

use super::timeseries::recorded;
use crate::runner::check;

#[test]
fn completions_are_ranked_by_score_and_length() {
    check(&recorded(
        r#"
        > FT.SUGADD s Hello 1
        (int) 1
        > FT.SUGADD s hello 2 PAYLOAD p
        (int) 2
        > FT.SUGADD s help 3
        (int) 3
        > FT.SUGADD s he 0.1
        (int) 4
        > FT.SUGADD s hex 0
        (int) 5
        > FT.SUGDEL s hex
        (int) 1
        > FT.SUGADD s hello 2 INCR
        (int) 4
        > FT.SUGGET s HEL WITHSCORES WITHPAYLOADS
        [hello 2.309401035308838 p help 2.1213202476501465 (nil) Hello 0.5773502588272095 (nil)]
        > FT.SUGGET s he MAX 2 WITHSCORES
        [he 2147483648 hello 2]
        > FT.SUGGET s h TRIM
        [hello help Hello]
        > FT.SUGGET s hal FUZZY WITHSCORES
        [hello 0.31254345178604126 help 0.2870894968509674 Hello 0.07813586294651031]
        > FT.SUGGET s x
        []
        > FT.SUGDEL s HELP
        (int) 0
        > FT.SUGDEL s help
        (int) 1
        > FT.SUGLEN s
        (int) 3
        > TYPE s
        trietype0
        > FT.SUGADD s a x
        (error) ERR invalid score
        > FT.SUGGET s h MAX 0
        (error) MAX: Value is outside acceptable bounds
        > FT.SUGADD one é 1
        (int) 1
        > FT.SUGDEL one é
        (int) 1
        > EXISTS one
        (int) 0
        > FT.SUGADD folded İstanbul 1
        (int) 1
        > FT.SUGADD folded Κόσμος 1
        (int) 2
        > FT.SUGGET folded ist
        ["\xc4\xb0stanbul"]
        > FT.SUGGET folded ΚΌΣΜΟΣ
        ["\xce\x9a\xcf\x8c\xcf\x83\xce\xbc\xce\xbf\xcf\x82"]
        > SET k v
        OK
        > FT.SUGADD k a 1
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    ));
}
