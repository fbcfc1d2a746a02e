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
