//! One node's view of the cluster: the reply to `CLUSTER NODES`. Unlike in nodes.conf, unknown flags are ignored, because
//! the node may run a newer version.

use super::address::Address;
use super::client::Client;
use super::connection::FrameExt;
use super::{Result, bail};
use crate::base::Slot;
use crate::cluster::SlotSet;

const MEMBERS_MAX: usize = 4096;

/// A line of `CLUSTER NODES`.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: String,
    pub address: Address,
    pub bus_port: u16,
    /// The node's `cluster-announce-hostname`, if it is set.
    pub hostname: Option<String>,
    flags: String,
    pub master_id: Option<String>,
    pub config_epoch: u64,
    /// When the observer sent a ping that this node has not answered yet, in Unix milliseconds. Otherwise 0.
    pub(super) ping_sent_ms: u64,
    /// Does the observer have a bus link to this node?
    pub(super) is_connected: bool,
    pub slots: Box<SlotSet>,
    /// Slots in a key-by-key migration, with the other node's ID. A node reports only its own migrations.
    pub migrating: Vec<(Slot, String)>,
    pub importing: Vec<(Slot, String)>,
}

impl Member {
    /// A server without cluster mode, as the master of all slots.
    pub(super) fn standalone(address: &Address) -> Member {
        Member {
            id: String::new(),
            address: address.clone(),
            bus_port: 0,
            hostname: None,
            flags: "myself,master".to_owned(),
            master_id: None,
            config_epoch: 0,
            ping_sent_ms: 0,
            is_connected: true,
            slots: Box::new(all_slots()),
            migrating: Vec::new(),
            importing: Vec::new(),
        }
    }

    /// Turns a `standalone` member into a replica.
    pub(super) fn demote(&mut self, master_id: &str) {
        self.flags = "myself,slave".to_owned();
        self.master_id = Some(master_id.to_owned());
        *self.slots = SlotSet::default();
    }

    pub(super) fn add_flag(&mut self, flag: &str) {
        self.flags.extend([",", flag]);
    }

    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.split(',').any(|name| name == flag)
    }

    pub fn is_master(&self) -> bool {
        self.has_flag("master")
    }

    pub fn replicates(&self, master: &Member) -> bool {
        self.master_id.as_ref() == Some(&master.id)
    }

    pub fn open_slots(&self) -> SlotSet {
        self.migrating.iter().chain(&self.importing).map(|(slot, _)| *slot).collect()
    }

    fn parse(line: &str) -> Option<Member> {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let [id, address, flags, master, ping_sent, _, epoch, link, slots @ ..] = words.as_slice() else { return None };
        let hostname = address.split(',').nth(1).filter(|name| !name.is_empty()).map(str::to_owned);
        let (address, bus_port) = address.split(',').next()?.split_once('@')?;
        let (host, port) = address.rsplit_once(':')?;
        let mut member = Member {
            id: id.to_string(),
            address: Address { host: host.to_owned(), port: port.parse().ok()? },
            bus_port: bus_port.parse().ok()?,
            hostname,
            flags: flags.to_string(),
            master_id: (*master != "-").then(|| master.to_string()),
            config_epoch: epoch.parse().ok()?,
            ping_sent_ms: ping_sent.parse().unwrap_or(0),
            is_connected: *link == "connected",
            slots: Box::default(),
            migrating: Vec::new(),
            importing: Vec::new(),
        };
        for word in slots.iter().map(|word| word.trim_matches(['[', ']'])) {
            if let Some((slot, target)) = word.split_once("->-") {
                member.migrating.push((parse_slot(slot)?, target.to_owned()));
            } else if let Some((slot, source)) = word.split_once("-<-") {
                member.importing.push((parse_slot(slot)?, source.to_owned()));
            } else {
                insert_range(&mut member.slots, word)?;
            }
        }
        Some(member)
    }
}

/// The nodes that one node knows, itself included. Unfinished handshakes are omitted.
pub struct View {
    pub myself: Member,
    pub members: Vec<Member>,
}

impl View {
    pub async fn fetch(client: &Client, address: &Address) -> Result<View> {
        let text = client.call(address, &["CLUSTER", "NODES"]).await?.text();
        View::from_reply(client, address, &text)
    }

    /// Parses a node's reply to CLUSTER NODES, and reports the hostnames in it to the connector.
    pub(super) fn from_reply(client: &Client, address: &Address, text: &str) -> Result<View> {
        let Some(view) = View::parse(text) else { bail!("{address}: invalid reply to CLUSTER NODES") };
        for Member { address, hostname, .. } in &view.members {
            if let Some(hostname) = hostname.as_ref() {
                client.connector.note_hostname(address, hostname);
            }
        }
        Ok(view)
    }

    /// A node that has met no other node does not know its IP address. `observer` is where it was asked.
    pub fn complete_own_address(&mut self, observer: &Address) {
        for member in self.members.iter_mut().filter(|member| member.has_flag("myself")) {
            if member.address.host.is_empty() {
                member.address.host = observer.host.clone();
            }
        }
    }

    pub fn parse(text: &str) -> Option<View> {
        if text.lines().count() > MEMBERS_MAX {
            return None;
        }
        let mut members: Vec<Member> = text.lines().map(Member::parse).collect::<Option<_>>()?;
        members.retain(|member| !member.has_flag("handshake"));
        Some(View { myself: members.iter().find(|member| member.has_flag("myself"))?.clone(), members })
    }
}

/// Parses ranges such as `0-5460 9000`.
pub fn parse_slots(text: &str) -> Option<SlotSet> {
    let mut slots = SlotSet::default();
    text.split_ascii_whitespace().try_for_each(|range| insert_range(&mut slots, range))?;
    Some(slots)
}

pub fn all_slots() -> SlotSet {
    SlotSet::from_bytes(&[0xff; _])
}

pub fn common_slots(one: &SlotSet, other: &SlotSet) -> SlotSet {
    one.without(&one.without(other))
}

/// Formats the first few slot ranges, for use in messages.
pub fn abbreviate(slots: &SlotSet) -> String {
    let text = slots.to_string();
    text.match_indices(' ').nth(2).map_or_else(|| text.clone(), |(end, _)| format!("{} ...", &text[..end]))
}

fn insert_range(slots: &mut SlotSet, range: &str) -> Option<()> {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let first = parse_slot(first)?.index() as u64;
    let last = parse_slot(last)?.index() as u64;
    for index in first..last + 1 {
        slots.insert(Slot::of_bits(index));
    }
    (first <= last).then_some(())
}

fn parse_slot(text: &str) -> Option<Slot> {
    Slot::new(text.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_has_addresses_slots_and_open_slots() {
        let text = "a ::1:7000@17000,host myself,master,newflag - 0 0 3 connected 0-9 16383 [5->-b] [77-<-b]\n\
                    b :0@0 slave,noaddr a 0 0 0 disconnected\n\
                    c 10.0.0.1:1@2 handshake - 0 0 0 connected\n";
        let View { myself, members } = View::parse(text).expect("a view");
        assert_eq!(myself.address, "[::1]:7000".parse().expect("an address"));
        assert_eq!([myself.slots.to_string(), myself.open_slots().to_string()], ["0-9 16383", "5 77"]);
        assert_eq!((members.len(), members[1].master_id.as_deref()), (2, Some("a")));
        for (valid, invalid) in [("16383", "16384"), ("0-9", "9-0"), ("myself,", ""), ("@17000", "")] {
            assert!(View::parse(&text.replace(valid, invalid)).is_none(), "{invalid}");
        }
    }
}
