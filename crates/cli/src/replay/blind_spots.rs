//! The *blind spots* of a recording: behaviour that it cannot show, and that no verdict covers.
//! Everything here is pure.

use serde::Serialize;

use super::Arguments;
use super::connections::Census;
use crate::output::counted;

#[derive(Serialize)]
pub(super) struct BlindSpot {
    pub(super) topic: &'static str,
    pub(super) text: String,
}

pub(super) fn list(arguments: &Arguments, census: &Census, has_unknown_scripts: bool) -> Vec<BlindSpot> {
    let mut administration =
        "Administrative commands, which MONITOR omits, such as CONFIG, CLIENT LIST and CLIENT UNBLOCK.".to_owned();
    if arguments.proxy {
        administration += " The proxy port refuses those that change a server, such as CONFIG SET and CLIENT UNBLOCK, \
                           and answers the others for one node.";
    }
    let configuration = "The server's users and directives, such as notify-keyspace-events, and the messages that \
                         subscribers receive.";
    let silence = "The requests of connections that were idle or blocked throughout it, such as a worker's BRPOP.";
    let mut spots = vec![
        BlindSpot { topic: "earlier-connections", text: earlier_connections(arguments, census) },
        BlindSpot { topic: "idle-connections", text: silence.to_owned() },
        BlindSpot { topic: "administrative-commands", text: administration },
        BlindSpot { topic: "configuration", text: configuration.to_owned() },
    ];
    if arguments.proxy {
        let text = "Whether an application relies on order or atomicity across slots, as in a pipeline or MSET. The \
                    proxy port provides them only in a pinned database.";
        spots.push(BlindSpot { topic: "order-across-slots", text: text.to_owned() });
    }
    if arguments.proxy && has_unknown_scripts {
        let text = "The flags of the unknown scripts and functions. The proxy port refuses those with no-cluster. Pass \
                    their sources to --scripts.";
        spots.push(BlindSpot { topic: "unknown-scripts", text: text.to_owned() });
    }
    spots
}

fn earlier_connections(arguments: &Arguments, census: &Census) -> String {
    let mut text =
        "The protocol, CLIENT TRACKING, user and subscriptions of connections that began before it, and what \
                    applications do at their start."
            .to_owned();
    if arguments.proxy {
        text += " The proxy port refuses CLIENT TRACKING.";
    }
    if census.earlier == 0 {
        return text + " All recorded connections have a handshake.";
    }
    let connections = counted(census.total, "connection");
    let mut addresses = census.earlier_examples.join(", ");
    if census.earlier > census.earlier_examples.len() as u64 {
        addresses += ", ...";
    }
    let protocol = if arguments.resp3 { "RESP3" } else { "RESP2; pass --resp3 if they use RESP3" };
    format!(
        "{text} No handshake was recorded for {} of {connections} ({addresses}). They were replayed in {protocol}. \
         Restart one instance of each application during the recording.",
        census.earlier
    )
}
