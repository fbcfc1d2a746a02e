//! A sentinel's replies about itself and its monitored instances, as fields in the order that clients expect.

use super::failover::Reason;
use super::info::Role;
use super::instance::Instance;
use super::{Address, Crash, Sentinel};
use crate::base::one_line::one_line;
use crate::base::{MonoTime, Now};

/// The field names and values of a reply.
pub type Fields = Vec<(&'static str, String)>;

/// The result of SENTINEL CKQUORUM: whether enough sentinels are reachable for a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usable {
    /// Sentinels that can be reached, this one included.
    pub count: usize,
    /// Whether the reachable sentinels meet the quorum for declaring the master down.
    pub reaches_quorum: bool,
    /// Whether the reachable sentinels are a majority of all known sentinels of the master.
    pub reaches_majority: bool,
}

impl Sentinel {
    /// Sets the current time, from which ages are computed.
    pub fn set_now(&mut self, now: Now) {
        self.now = now;
    }

    /// The names of all masters.
    pub fn master_names(&self) -> impl Iterator<Item = &str> {
        self.masters.keys().map(String::as_str)
    }

    /// Is there a master of this name?
    pub fn is_master(&self, name: &[u8]) -> bool {
        self.find(name).is_some()
    }

    /// The master's address, as reported to clients.
    pub fn master_address(&self, name: &[u8]) -> Option<Address> {
        let name = self.find(name)?;
        self.masters.get(&name).map(|master| self.names.announced(master.current_address()))
    }

    /// SENTINEL MASTER.
    pub fn master_fields(&self, name: &[u8]) -> Option<Fields> {
        let master = self.masters.get(&self.find(name)?)?;
        let instance = self.instances.get(&master.instance)?;
        let mut flags = vec!["master"];
        if master.odown.is_some() {
            flags.insert(0, "o_down");
        }
        if master.failover.is_some() {
            flags.push("failover_in_progress");
        }
        if master.failover.as_ref().is_some_and(|failover| failover.reason == Reason::Coordinated) {
            flags.push("coordinated_failover");
        }
        let mut fields = self.common_fields(&master.name, instance, master.sdown, flags);
        if let Some(failover) = &master.failover {
            let after = fields.iter().position(|(name, _)| *name == "last-ping-sent").unwrap_or(0);
            fields.insert(after, ("failover-state", failover.step.name().to_owned()));
        }
        if let Some(odown) = master.odown {
            fields.push(("o-down-time", self.ms_since(odown)));
        }
        fields.push(("down-after-milliseconds", master.down_after_ms.to_string()));
        fields.extend(self.role_fields(instance));
        fields.extend([
            ("config-epoch", master.config_epoch.to_string()),
            ("num-slaves", master.replicas.len().to_string()),
            ("num-other-sentinels", master.sentinels.len().to_string()),
            ("quorum", master.quorum.to_string()),
            ("failover-timeout", master.failover_timeout_ms.to_string()),
            ("parallel-syncs", master.parallel_syncs.to_string()),
        ]);
        for (name, path) in
            [("notification-script", &master.notification_script), ("client-reconfig-script", &master.reconfig_script)]
        {
            fields.extend((!path.is_empty()).then(|| (name, path.clone())));
        }
        Some(fields)
    }

    /// SENTINEL REPLICAS.
    pub fn replica_fields(&self, name: &[u8]) -> Option<Vec<Fields>> {
        let master = self.masters.get(&self.find(name)?)?;
        let promoted = master.failover.as_ref().and_then(|failover| failover.promoted.as_ref());
        let all = master.replicas.iter().filter_map(|(address, replica)| {
            let instance = self.instances.get(&replica.instance)?;
            let mut flags = vec![Role::Replica.name()];
            flags.extend((promoted == Some(address)).then_some("promoted"));
            flags.extend(replica.reconf.flag());
            let mut fields =
                self.common_fields(&self.names.announced(address).to_string(), instance, replica.sdown, flags);
            fields.push(("down-after-milliseconds", master.down_after_ms.to_string()));
            fields.extend(self.role_fields(instance));
            let info = &instance.info;
            let (host, port) = match &info.master {
                Some(master) => (master.host.clone(), master.port),
                None => ("?".to_owned(), 0),
            };
            let status = if info.is_master_link_up { "ok" } else { "err" };
            fields.extend([
                ("master-link-down-time", (info.master_link_down_seconds.saturating_mul(1000)).to_string()),
                ("master-link-status", status.to_owned()),
                ("master-host", host),
                ("master-port", port.to_string()),
                ("slave-priority", info.priority.to_string()),
                ("slave-repl-offset", info.repl_offset.to_string()),
                ("replica-announced", u8::from(info.is_announced).to_string()),
            ]);
            // A replica with `replica-announced no` is hidden from clients.
            (info.is_announced || instance.info_at.is_none()).then_some(fields)
        });
        Some(all.collect())
    }

    /// SENTINEL SENTINELS.
    pub fn sentinel_fields(&self, name: &[u8]) -> Option<Vec<Fields>> {
        let master = self.masters.get(&self.find(name)?)?;
        let all = master.sentinels.iter().filter_map(|(id, witness)| {
            let instance = self.instances.get(&witness.instance)?;
            let mut fields = self.common_fields(id, instance, witness.sdown, vec!["sentinel"]);
            let (leader, epoch) = witness.vote.clone().unwrap_or_else(|| ("?".to_owned(), 0));
            fields.extend([
                ("down-after-milliseconds", master.down_after_ms.to_string()),
                ("last-hello-message", self.ms_since(witness.last_hello)),
                ("voted-leader", leader),
                ("voted-leader-epoch", epoch.to_string()),
            ]);
            Some(fields)
        });
        Some(all.collect())
    }

    fn common_fields(
        &self,
        name: &str,
        instance: &Instance,
        sdown: Option<MonoTime>,
        mut flags: Vec<&'static str>,
    ) -> Fields {
        if sdown.is_some() {
            flags.insert(0, "s_down");
        }
        if !instance.is_connected() {
            flags.push("disconnected");
        }
        let last_ping = instance.ping_unanswered_since.map_or_else(|| "0".to_owned(), |since| self.ms_since(since));
        let mut fields = vec![
            ("name", name.to_owned()),
            ("ip", self.names.announced(&instance.address).host),
            ("port", instance.address.port.to_string()),
            ("runid", instance.run_id.clone()),
            ("flags", flags.join(",")),
            ("link-pending-commands", instance.command.asked.len().to_string()),
            ("link-refcount", instance.refs.to_string()),
            ("last-ping-sent", last_ping),
            ("last-ok-ping-reply", self.ms_since(instance.last_ok_reply)),
            ("last-ping-reply", self.ms_since(instance.last_reply)),
        ];
        fields.extend(sdown.map(|since| ("s-down-time", self.ms_since(since))));
        fields
    }

    fn role_fields(&self, instance: &Instance) -> Fields {
        vec![
            ("info-refresh", instance.info_at.map_or_else(|| "0".to_owned(), |at| self.ms_since(at))),
            ("role-reported", instance.role_reported.name().to_owned()),
            ("role-reported-time", self.ms_since(instance.role_since)),
        ]
    }

    fn ms_since(&self, time: MonoTime) -> String {
        (self.now.mono.since(time) / 1000).to_string()
    }

    /// SENTINEL CKQUORUM.
    pub fn usable(&self, name: &[u8]) -> Option<Usable> {
        let master = self.masters.get(&self.find(name)?)?;
        let count = 1 + master.sentinels.values().filter(|witness| witness.sdown.is_none()).count();
        let known = master.sentinels.len() + 1;
        Some(Usable { count, reaches_quorum: count >= master.quorum, reaches_majority: count > known / 2 })
    }

    /// SENTINEL INFO-CACHE: the last INFO of a master and its replicas, with its age in milliseconds.
    pub fn info_cache(&self, name: &str) -> Vec<(u64, &[u8])> {
        let Some(master) = self.masters.get(name) else { return Vec::new() };
        let keys = std::iter::once(master.instance).chain(master.replicas.values().map(|replica| replica.instance));
        let of = |instance: &Instance| instance.info_at.map_or(0, |at| self.now.mono.since(at) / 1000);
        let instances = keys.filter_map(|key| self.instances.get(&key));
        instances.map(|instance| (of(instance), instance.info_text.as_slice())).collect()
    }

    /// The lines of INFO's section `sentinel`.
    pub fn info_text(&self) -> String {
        let tilt = self.tilt_since.map_or(-1, |since| (self.now.mono.since(since) / 1_000_000) as i64);
        let (running, scripts) = self.script_counts();
        // Each simulated crash has one bit.
        let bits = [(Crash::AfterElection, 1), (Crash::AfterPromotion, 2)];
        let crashes: u8 = bits.iter().filter(|(crash, _)| self.crashes.contains(crash)).map(|(_, bit)| bit).sum();
        let mut text = format!(
            "sentinel_masters:{}\r\nsentinel_tilt:{}\r\nsentinel_tilt_since_seconds:{tilt}\r\nsentinel_total_tilt:{}\r\n\
             sentinel_running_scripts:{running}\r\nsentinel_scripts_queue_length:{scripts}\r\n\
             sentinel_simulate_failure_flags:{crashes}\r\n",
            self.masters.len(),
            u8::from(self.tilt_since.is_some()),
            self.total_tilt,
        );
        for (number, master) in self.masters.values().enumerate() {
            let status = match (master.odown, master.sdown) {
                (Some(_), _) => "odown",
                (None, Some(_)) => "sdown",
                (None, None) => "ok",
            };
            let name = one_line(&master.name);
            let address = one_line(&self.names.announced(&master.address).to_string());
            let replicas = master.replicas.len();
            let sentinels = master.sentinels.len() + 1;
            text += &format!(
                "master{number}:name={name},status={status},address={address},slaves={replicas},sentinels={sentinels}\r\n"
            );
        }
        text
    }
}
