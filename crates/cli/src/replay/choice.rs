//! Gives the candidate the choices of the reference: the members that SPOP removes, and the IDs and timestamps that a
//! server generates. The data would otherwise differ from then on. Everything here is pure.

use super::reply::Reply;
use super::request::Request;

/// The request that repeats a choice, and the reply that it must get.
pub(super) struct Choice {
    pub(super) words: Vec<Vec<u8>>,
    pub(super) expected: Reply,
}

pub(super) fn has_choice(request: &Request<'_>) -> bool {
    request.name == "spop" || generated_position(request).is_some()
}

/// None if the reference has chosen nothing, so that the candidate gets the recorded request.
pub(super) fn repeat(request: &Request<'_>, reply: &Reply) -> Option<Choice> {
    if reply.is_error() || reply.is_null() {
        return None;
    }
    if request.name == "spop" {
        return removal_of_members(request, reply);
    }
    let position = generated_position(request)?;
    let mut words = request.words.clone();
    words[position] = reply.text().to_vec();
    Some(Choice { words, expected: reply.clone() })
}

fn removal_of_members(request: &Request<'_>, reply: &Reply) -> Option<Choice> {
    let members = if reply.is_aggregate() { reply.elements() } else { vec![reply.clone()] };
    if members.is_empty() {
        return None;
    }
    let mut words = vec![b"SREM".to_vec(), request.word(1).to_vec()];
    words.extend(members.iter().map(|member| member.text().to_vec()));
    Some(Choice { words, expected: Reply::new(format!(":{}\r\n", members.len()).as_bytes()) })
}

/// The index of the `*` for which the server generates an ID or a timestamp.
pub(super) fn generated_position(request: &Request<'_>) -> Option<usize> {
    let position = match &*request.name {
        "xadd" => id_position(request)?,
        "ts.add" => 2,
        _ => return None,
    };
    (request.word(position) == b"*").then_some(position)
}

/// The index of the ID in XADD. None with the options for idempotence, which allow no given ID.
fn id_position(request: &Request<'_>) -> Option<usize> {
    let mut position = 2;
    loop {
        position += match &request.word(position).to_ascii_lowercase()[..] {
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => 1,
            b"maxlen" | b"minid" if matches!(request.word(position + 1), b"~" | b"=") => 3,
            b"maxlen" | b"minid" | b"limit" => 2,
            b"idmp" | b"idmpauto" => return None,
            _ => return Some(position),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_candidate_gets_the_choice_of_the_reference() {
        for (request, reply, repeated) in [
            ("SPOP set", "$1|a", Some(("SREM set a", ":1"))),
            ("SPOP set 2", "~2|$1|a|$1|b", Some(("SREM set a b", ":2"))),
            ("XADD s * f *", "$3|5-0", Some(("XADD s 5-0 f *", "$3|5-0"))),
            (
                "XADD s NOMKSTREAM MAXLEN ~ 9 LIMIT 1 * f v",
                "$3|5-0",
                Some(("XADD s NOMKSTREAM MAXLEN ~ 9 LIMIT 1 5-0 f v", "$3|5-0")),
            ),
            ("TS.ADD series * 1", ":7", Some(("TS.ADD series 7 1", ":7"))),
            ("SPOP set", "$-1", None),
            ("SPOP set 2", "*0", None),
            ("SPOP set", "-WRONGTYPE no set", None),
            ("XADD s 5-0 * *", "$3|5-0", None),
            ("XADD s IDMPAUTO producer * f v", "$3|5-0", None),
            ("XADD s MAXLEN", "$3|5-0", None),
        ] {
            let choice = repeat(&Request::of(request), &Reply::of(reply));
            let expected = repeated.map(|(words, reply)| (Request::of(words).words, Reply::of(reply)));
            assert!(choice.map(|choice| (choice.words, choice.expected)) == expected, "{request}");
        }
    }
}
