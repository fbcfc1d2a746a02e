//! Hello messages: every two seconds, each sentinel announces its own address and the master's, through all servers and
//! to all known sentinels. The newest configuration wins.

use super::failover::{Reason, Step};
use super::master::{Master, PeerSentinel};
use super::{Address, Sentinel};
use crate::base::log;

/// The channel of hello messages.
pub const HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";
/// The message on that channel with which a server reports that it has saved at its shutdown, after its last INFO.
pub const SAVED_AT_EXIT: &[u8] = b"russet-saved-at-exit";

/// The maximum number of other sentinels per master. Any client that may publish on the master could announce
/// arbitrarily many.
const SENTINELS_MAX: usize = 1000;

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Where the sentinel listens.
    pub sentinel: Address,
    /// The sending sentinel's ID.
    pub(crate) id: String,
    /// The highest epoch that the sender knows of.
    pub(crate) current_epoch: u64,
    /// The master's name.
    pub name: String,
    /// The master's address, as reported to clients.
    pub(crate) master: Address,
    /// The configuration epoch of the failover that promoted this master.
    pub(crate) config_epoch: u64,
}

impl Hello {
    /// Parses a message. None if it is malformed.
    pub fn parse(text: &[u8]) -> Option<Hello> {
        let fields: Vec<&str> = std::str::from_utf8(text).ok()?.split(',').collect();
        let [ip, port, id, current_epoch, name, master_ip, master_port, config_epoch] = fields[..] else { return None };
        if id.len() != 40 || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        Some(Hello {
            sentinel: Address::parse(ip, port)?,
            id: id.to_owned(),
            current_epoch: current_epoch.parse().ok()?,
            name: name.to_owned(),
            master: Address::parse(master_ip, master_port)?,
            config_epoch: config_epoch.parse().ok()?,
        })
    }

    /// The message's text.
    pub(crate) fn emit(&self) -> String {
        let Hello { sentinel, id, current_epoch, name, master, config_epoch } = self;
        let ip = &sentinel.host;
        let port = sentinel.port;
        let master_ip = &master.host;
        let master_port = master.port;
        format!("{ip},{port},{id},{current_epoch},{name},{master_ip},{master_port},{config_epoch}")
    }
}

impl Sentinel {
    /// The hello message about a master, for a peer that reaches this sentinel at `local_ip`.
    fn hello(&self, name: &str, local_ip: &str) -> Option<Hello> {
        let master = self.masters.get(name)?;
        let settings = &self.settings;
        let ip = if settings.announce_ip.is_empty() { local_ip } else { &settings.announce_ip };
        let port = if settings.announce_port == 0 { settings.port } else { settings.announce_port };
        Some(Hello {
            sentinel: Address::new(ip, port),
            id: self.id.clone(),
            current_epoch: self.current_epoch,
            name: name.to_owned(),
            master: self.names.announced(master.current_address()),
            config_epoch: master.config_epoch,
        })
    }

    /// Sends hello messages about the master `name` to that master, its replicas and its other sentinels.
    pub(super) fn send_hellos(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get_mut(name) else { return };
        master.last_hello = Some(now);
        // Skip a master that has paused writes for a failover: it would block the PUBLISH, and with it every later
        // request on this link.
        let is_handing_over = master
            .failover
            .as_ref()
            .is_some_and(|failover| failover.reason == Reason::Coordinated && failover.step == Step::WaitPromotion);
        let held_back = is_handing_over.then_some(master.instance);
        for key in master.instances().into_iter().filter(|key| Some(*key) != held_back) {
            let Some(local_ip) = self.instances.get(&key).map(|instance| instance.local_ip.clone()) else { continue };
            if let Some(hello) = self.hello(name, &local_ip) {
                self.ask_plain(key, &[b"PUBLISH", HELLO_CHANNEL, hello.emit().as_bytes()]);
            }
        }
    }

    /// Handles a hello message that another sentinel has published directly to this one.
    pub fn handle_hello(&mut self, hello: &Hello) {
        self.apply_hello(hello);
        self.finish_call();
    }

    /// Handles a hello message, which may be this sentinel's own.
    pub(super) fn apply_hello(&mut self, hello: &Hello) {
        let takes = |address: &Address| self.names.takes(address);
        let is_usable = takes(&hello.sentinel)
            && takes(&hello.master)
            && self.is_plausible_epoch(hello.current_epoch.max(hello.config_epoch))
            && self.masters.contains_key(&hello.name);
        if hello.id == self.id || !is_usable {
            return;
        }
        self.meet_sentinel(hello);
        if hello.current_epoch > self.current_epoch {
            self.current_epoch = hello.current_epoch;
            self.needs_save = true;
            self.emit_event(&hello.name, "+new-epoch", &hello.current_epoch.to_string());
        }
        let now = self.now.mono;
        let Some(master) = self.masters.get_mut(&hello.name) else { return };
        if let Some(witness) = master.sentinels.get_mut(&hello.id) {
            witness.last_hello = now;
        }
        if hello.config_epoch <= master.config_epoch {
            return;
        }
        master.config_epoch = hello.config_epoch;
        self.needs_save = true;
        let Some(master) = self.masters.get(&hello.name) else { return };
        let has_moved = !self.names.is_same(&master.address, &hello.master);
        // A later failover may have restored the master that this sentinel is still replacing.
        let is_own_promotion_undone = !self.names.is_same(master.current_address(), &hello.master);
        // A stale DNS record may have made the promoted replica look like the old master.
        if has_moved || is_own_promotion_undone || master.duplicates.contains_key(&hello.master) {
            let old = master.address.clone();
            let text = master.sentinel_text(&hello.id, &self.names);
            self.emit_event(&hello.name, "+config-update-from", &text);
            self.switch_master(&hello.name, &hello.master);
            self.call_reconfig_script(&hello.name, "observer", &old, &hello.master);
        }
    }

    /// Records the address of a hello message's sender.
    fn meet_sentinel(&mut self, hello: &Hello) {
        let now = self.now.mono;
        let Some(master) = self.masters.get_mut(&hello.name) else { return };
        if let Some(witness) = master.sentinels.get(&hello.id) {
            if witness.address == hello.sentinel {
                return;
            }
            let ip = &hello.sentinel.host;
            let port = hello.sentinel.port;
            let id = &hello.id;
            let text = format!("{} ip {ip} port {port} for {id}", master.text(&self.names));
            self.emit_event(&hello.name, "+sentinel-address-switch", &text);
        }
        let is_full =
            |master: &Master| master.sentinels.len() >= SENTINELS_MAX && !master.sentinels.contains_key(&hello.id);
        if self.masters.get(&hello.name).is_none_or(is_full) {
            return;
        }
        self.forget_sentinel(&hello.name, &hello.id);
        // If the sentinel at this address has a new ID, remove its old entry, which would otherwise count twice toward
        // the quorum.
        let Some(master) = self.masters.get(&hello.name) else { return };
        let others = master.sentinels.iter().filter(|(_, witness)| witness.address == hello.sentinel);
        for id in others.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            log::notice(&format!("Sentinel {id} was replaced by {} at the same address", hello.id));
            self.forget_sentinel(&hello.name, &id);
        }
        self.add_sentinel(&hello.name, &hello.id, &hello.sentinel);
        self.needs_save = true;
        let Some(master) = self.masters.get_mut(&hello.name) else { return };
        if let Some(witness) = master.sentinels.get_mut(&hello.id) {
            witness.last_hello = now;
        }
        let text = master.sentinel_text(&hello.id, &self.names);
        self.emit_event(&hello.name, "+sentinel", &text);
    }

    /// Notes another sentinel that watches a master.
    pub(super) fn add_sentinel(&mut self, name: &str, id: &str, address: &Address) {
        if !self.masters.contains_key(name) {
            return;
        }
        let instance = self.sentinel_instance(id, address);
        let witness = PeerSentinel::new(instance, address.clone(), self.now.mono);
        if let Some(master) = self.masters.get_mut(name) {
            master.sentinels.insert(id.to_owned(), witness);
        }
    }

    pub(super) fn forget_sentinel(&mut self, name: &str, id: &str) {
        let witness = self.masters.get_mut(name).and_then(|master| master.sentinels.remove(id));
        if let Some(witness) = witness {
            self.release_instance(witness.instance);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_is_eight_fields() {
        let id = "131fe531e771b50672bbfb034fb7000ab2c1e7f7";
        let text = format!("127.0.0.1,20532,{id},1,mymaster,127.0.0.1,20512,1");
        let hello = Hello::parse(text.as_bytes()).expect("a message");
        assert_eq!((hello.id.as_str(), hello.sentinel.port, hello.master.port), (id, 20532, 20512));
        assert_eq!(hello.emit(), text);
        for broken in ["", "a,b", &text.replace(id, "x"), &text.replace("20512", "0"), &format!("{text},1")] {
            assert_eq!(Hello::parse(broken.as_bytes()), None, "{broken}");
        }
    }
}
