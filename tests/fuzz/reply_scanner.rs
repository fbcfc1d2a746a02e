//! The scanner of replies from other nodes.

use russet_core::resp::client::Reply;
use russet_server::state::peer::frame::{Scanner, elements, text};

/// The result must not depend on how the bytes arrive, and must agree with the RESP2 parser where both accept them.
pub fn run(data: &[u8]) {
    let whole = Scanner::default().scan(data);
    for step in [1, 7] {
        let (mut scanner, mut start) = (Scanner::default(), 0);
        let mut results = (0..data.len()).step_by(step).chain([data.len()]).map(|end| {
            let len = scanner.scan(&data[start..end])?.map(|len| start + len);
            if end % 3 == 0 {
                start += scanner.consume(end - start);
            }
            Ok(len)
        });
        assert_eq!(results.find(|result| *result != Ok(None)).unwrap_or(Ok(None)), whole);
    }
    let Ok(Some(len)) = whole else { return };
    let reply = &data[..len];
    assert!(elements(reply).map(|element| text(element).len()).sum::<usize>() < len);
    if let Ok(Some((parsed, parsed_len))) = Reply::parse(data) {
        assert_eq!(parsed_len, len);
        match parsed {
            Reply::Array(array) => assert_eq!(array.len(), elements(reply).count()),
            other => assert!(other.text().is_none_or(|expected| expected == text(reply))),
        }
    }
}
