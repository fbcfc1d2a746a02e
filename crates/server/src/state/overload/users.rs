//! Shares the event loop's time between ACL users, and enforces `user-limit`.
//!
//! Two start-time fair queues get half of the time each. One gives every user the same time. The other serves users in
//! proportion to their waiting connections, as Redis does. A user that was idle goes first in both.

use std::collections::{BTreeMap, BTreeSet};

use super::lanes::{Arrival, Lane, Lanes};
use crate::base::{MonoTime, Table};
use crate::config::{UserLimit, UserLimits};
use crate::state::{Client, ClientFlags, ClientId, ClientIndex};

/// A user that was idle may consume its `user-limit` allowance for this many microseconds in one burst.
const BURST_US: u64 = 1_000_000;

/// This many users keep their scheduling history while they have no connection.
const KEPT_COUNT: usize = 32;
/// The estimated memory of a user's name and its entry in `Users::by_name`.
const NAME_BYTES: usize = 96;

/// The indexes of the two queues.
const BY_TIME: usize = 0;
const BY_CONNECTIONS: usize = 1;
/// The virtual time in which `BY_CONNECTIONS` serves each waiting connection once.
const ROUND: u64 = 1 << 20;

/// Identifies a user in `Users`. The default value stands for no user, and applies to other servers and to clients that
/// have not authenticated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserIndex(u32);

/// A client's position in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub user: UserIndex,
    pub lane: Lane,
    pub arrival: Arrival,
}

/// A client's totals, as `user-limit` counts them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Consumption {
    commands: u64,
    bytes: u64,
}

#[derive(Debug)]
pub struct Users {
    by_name: BTreeMap<Vec<u8>, UserIndex>,
    users: Vec<User>,
    /// The number of users that have connections.
    connected_count: usize,
    /// The users with waiting clients: in each queue by virtual time, or by the time at which their limit lets them
    /// continue.
    runnable: [BTreeSet<(u64, UserIndex)>; 2],
    throttled: BTreeSet<(MonoTime, UserIndex)>,
    /// For each queue, the virtual time of the user that it served last. A user that was idle continues from here.
    virtual_times: [u64; 2],
    /// The execution time that `BY_TIME` has received beyond `BY_CONNECTIONS`, in microseconds.
    balance_us: i64,
    last_serial: u64,
    /// The user whose clients were most recently found to be timing out.
    timing_out: UserIndex,
}

#[derive(Debug, Default)]
struct User {
    connections: u64,
    /// The user's connections that are links from a proxy port. They do not count toward the connection limit, because
    /// their clients already count on the nodes that they have connected to.
    links: BTreeSet<ClientId>,
    lanes: Lanes,
    /// The user's virtual time in each queue. A queue serves the user with the lowest value next. Serving a client adds
    /// its execution time in microseconds (`BY_TIME`), or `ROUND` divided by the number of the user's waiting clients
    /// (`BY_CONNECTIONS`).
    virtual_times: [u64; 2],
    limit: UserLimit,
    /// For commands and for bytes: the time, in nanoseconds, at which the user's consumption so far would be complete
    /// at exactly the permitted rate.
    due_ns: [u64; 2],
}

impl Default for Users {
    fn default() -> Users {
        let (by_name, connected_count, runnable, throttled, virtual_times, balance_us, last_serial, timing_out) =
            Default::default();
        let users = vec![User::default()];
        Users {
            by_name,
            users,
            connected_count,
            runnable,
            throttled,
            virtual_times,
            balance_us,
            last_serial,
            timing_out,
        }
    }
}

impl Users {
    /// Applies `user-limit`. A user whose limit changes starts without debt. Call `assign` for every client afterwards.
    pub(crate) fn set_limits(&mut self, limits: &UserLimits, now: MonoTime) {
        let names: Vec<Vec<u8>> = self.by_name.keys().chain(limits.0.keys()).cloned().collect();
        for name in names {
            let index = self.index_of(&name);
            let limit = limits.0.get(&name).copied().unwrap_or_default();
            if self.user(index).limit != limit {
                self.update(index, now, |user| {
                    user.limit = limit;
                    user.due_ns = [0; 2];
                });
            }
        }
    }

    /// Whether the connection limit of the user `name` admits a client that now counts for the user `current`.
    pub fn admits(&self, name: &[u8], current: UserIndex) -> bool {
        let user = self.by_name.get(name).filter(|&&index| index != current).map(|&index| self.user(index));
        user.is_none_or(|user| {
            user.limit.connections == 0 || user.connections - (user.links.len() as u64) < user.limit.connections
        })
    }

    /// Counts a client for the user that it is authenticated as.
    pub fn assign(&mut self, client: &mut Client, now: MonoTime) {
        let previous = client.user_index;
        self.release(client, now);
        if !client.is_authenticated() || client.user.is_empty() {
            return;
        }
        client.user_index = self.index_of(&client.user);
        client.charged = Consumption::of(client);
        let user = &mut self.users[client.user_index.0 as usize];
        self.connected_count += usize::from(user.connections == 0);
        user.connections += 1;
        if client.flags.has(ClientFlags::TRUSTED_LINK) {
            user.links.insert(client.id);
        }
        if user.limit.commands_per_second > 0 || user.limit.bytes_per_second > 0 {
            client.flags = client.flags.or(ClientFlags::RATE_LIMITED);
            // Make the client yield, so that its requests after an AUTH do not overtake those that already wait for the
            // new user.
            if client.user_index != previous && (user.throttled_until() > now || user.lanes.len() > 0) {
                client.flags = client.flags.or(ClientFlags::YIELDING);
            }
        }
    }

    /// Undoes `assign`.
    pub fn release(&mut self, client: &mut Client, now: MonoTime) {
        self.charge(client, now);
        client.flags = client.flags.without(ClientFlags::RATE_LIMITED);
        if let UserIndex(index @ 1..) = std::mem::take(&mut client.user_index) {
            let user = &mut self.users[index as usize];
            user.connections -= 1;
            user.links.remove(&client.id);
            self.connected_count -= usize::from(user.connections == 0);
        }
    }

    /// Charges the commands and bytes of a client since the last call to its user's limit.
    pub fn charge(&mut self, client: &mut Client, now: MonoTime) {
        if !client.flags.has(ClientFlags::RATE_LIMITED) || client.flags.has(ClientFlags::PEER) {
            return;
        }
        let total = Consumption::of(client);
        let before = std::mem::replace(&mut client.charged, total);
        let amounts = [total.commands.saturating_sub(before.commands), total.bytes.saturating_sub(before.bytes)];
        self.update(client.user_index, now, |user| {
            let rates = [user.limit.commands_per_second, user.limit.bytes_per_second];
            for ((due_ns, amount), rate) in user.due_ns.iter_mut().zip(amounts).zip(rates) {
                if let Some(ns) = amount.saturating_mul(1_000_000_000).checked_div(rate) {
                    *due_ns = (*due_ns).max(now.0.saturating_mul(1000)).saturating_add(ns);
                }
            }
        });
    }

    pub fn is_throttled(&self, index: UserIndex, now: MonoTime) -> bool {
        self.user(index).throttled_until() > now
    }

    pub fn is_newest_first(&self, index: UserIndex, now: MonoTime) -> bool {
        self.user(index).lanes.is_newest_first(now)
    }

    pub fn waiting_count(&self, index: UserIndex) -> usize {
        self.user(index).lanes.len()
    }

    pub fn has_several_connected(&self) -> bool {
        self.connected_count > 1
    }

    /// Allocates the next position in arrival order.
    pub fn arrive(&mut self, now: MonoTime) -> Arrival {
        self.last_serial += 1;
        Arrival { serial: self.last_serial, at: now }
    }

    pub fn insert(&mut self, ticket: Ticket, client: ClientIndex, now: MonoTime) {
        let replaced = self.update(ticket.user, now, |user| user.lanes.of(ticket.lane).insert(ticket.arrival, client));
        debug_assert!(replaced.is_none(), "an arrival belongs to one client");
    }

    pub fn remove(&mut self, ticket: Ticket, now: MonoTime) {
        let removed = self.update(ticket.user, now, |user| user.lanes.of(ticket.lane).remove(&ticket.arrival));
        debug_assert!(removed.is_some(), "a client's ticket is in the queue");
    }

    /// The client to serve next. It stays in the queue.
    pub fn next_client(&mut self, now: MonoTime) -> Option<ClientIndex> {
        while let Some(&(_, index)) = self.throttled.first().filter(|(until, _)| *until <= now) {
            self.update(index, now, |_| {});
        }
        let queue = self.serving_queue();
        let &(virtual_time, index) = self.runnable[queue].first()?;
        self.virtual_times[queue] = virtual_time;
        self.user(index).lanes.next(now)
    }

    pub fn note_served(&mut self, ticket: Ticket, us: u64, now: MonoTime) {
        let queue = self.serving_queue();
        self.balance_us += if queue == BY_TIME { us as i64 } else { -(us as i64) };
        self.update(ticket.user, now, |user| {
            user.virtual_times[queue] += if queue == BY_TIME { us } else { ROUND / (user.lanes.len() as u64 + 1) };
            user.lanes.note_served(ticket.lane, us);
        });
    }

    /// Notes that a client has closed its connection while it was waiting.
    pub fn note_abandoned(&mut self, index: UserIndex, now: MonoTime) {
        self.users[index.0 as usize].lanes.note_abandoned(now);
        if self.is_newest_first(index, now) {
            self.timing_out = index;
        }
    }

    /// Are the clients of any user timing out?
    pub fn has_timeouts(&self, now: MonoTime) -> bool {
        self.is_newest_first(self.timing_out, now)
    }

    #[inline]
    pub fn has_waiting(&self) -> bool {
        self.has_runnable() || !self.throttled.is_empty()
    }

    #[inline]
    pub fn has_runnable(&self) -> bool {
        !self.runnable[BY_TIME].is_empty()
    }

    pub fn runnable_clients(&self) -> impl Iterator<Item = ClientIndex> {
        self.runnable[BY_TIME].iter().flat_map(|&(_, index)| self.user(index).lanes.clients())
    }

    /// When the first throttled user may continue.
    #[inline]
    pub fn poll_timeout(&self) -> Option<MonoTime> {
        self.throttled.first().map(|&(until, _)| until)
    }

    /// Since when the oldest request has been waiting for the event loop. Time spent throttled by `user-limit` does not
    /// count.
    pub fn waiting_since(&self) -> Option<MonoTime> {
        let since = |user: &User| Some(user.lanes.oldest()?.0.at.max(user.throttled_until()));
        self.runnable[BY_TIME].iter().filter_map(|&(_, index)| since(self.user(index))).min()
    }

    /// Removes the unused users above the highest index in use. Returns the memory of the table.
    pub(crate) fn shrink_table(&mut self) -> usize {
        let used_end = self.users.iter().rposition(|user| !user.is_unused()).map_or(0, |last| last + 1);
        let end = used_end.max(KEPT_COUNT);
        if end < self.users.len() {
            self.users.truncate(end);
            self.by_name.retain(|_, index| (index.0 as usize) < end);
            if self.timing_out.0 as usize >= end {
                self.timing_out = UserIndex::default();
            }
        }
        self.users.shrink_if_sparse() + self.by_name.len() * NAME_BYTES
    }

    pub(crate) fn check_invariants<'a>(&self, clients: impl Iterator<Item = &'a Client>) {
        let mut connections = 0;
        let mut tickets = 0;
        for client in clients {
            connections += u64::from(client.user_index != UserIndex::default());
            tickets += usize::from(client.ticket().is_some());
            let waits = client.flags.has(ClientFlags::QUEUED.or(ClientFlags::INPUT_LEFT));
            assert_eq!(waits, client.ticket().is_some(), "exactly the waiting clients have a ticket");
        }
        assert_eq!(connections, self.users.iter().map(|user| user.connections).sum::<u64>());
        assert_eq!(tickets, self.users.iter().map(|user| user.lanes.len()).sum::<usize>());
        let waiting = self.users.iter().filter(|user| user.lanes.len() > 0).count();
        assert_eq!(
            waiting,
            self.runnable[BY_TIME].len() + self.throttled.len(),
            "every waiting user is scheduled once"
        );
    }

    fn serving_queue(&self) -> usize {
        if self.balance_us <= 0 { BY_TIME } else { BY_CONNECTIONS }
    }

    fn user(&self, index: UserIndex) -> &User {
        &self.users[index.0 as usize]
    }

    /// Changes a user, and keeps `runnable` and `throttled` current.
    fn update<R>(&mut self, index: UserIndex, now: MonoTime, change: impl FnOnce(&mut User) -> R) -> R {
        let user = &mut self.users[index.0 as usize];
        for queue in [BY_TIME, BY_CONNECTIONS] {
            if !self.runnable[queue].remove(&(user.virtual_times[queue], index)) {
                user.virtual_times[queue] = user.virtual_times[queue].max(self.virtual_times[queue]);
            }
        }
        self.throttled.remove(&(user.throttled_until(), index));
        let result = change(user);
        if user.lanes.len() > 0 && user.throttled_until() > now {
            self.throttled.insert((user.throttled_until(), index));
        } else if user.lanes.len() > 0 {
            for (queue, virtual_time) in self.runnable.iter_mut().zip(user.virtual_times) {
                queue.insert((virtual_time, index));
            }
        }
        result
    }

    /// Finds or adds a user. A new name reuses the index of a user without any state, so deleted users do not accumulate.
    fn index_of(&mut self, name: &[u8]) -> UserIndex {
        if let Some(&index) = self.by_name.get(name) {
            return index;
        }
        let unused = self.by_name.extract_if(.., |_, index| self.users[index.0 as usize].is_unused()).next();
        let index = unused.map_or(UserIndex(self.users.len() as u32), |(_, index)| index);
        match self.users.get_mut(index.0 as usize) {
            Some(user) => *user = User::default(),
            None => self.users.push(User::default()),
        }
        self.by_name.insert(name.to_vec(), index);
        index
    }
}

impl User {
    fn is_unused(&self) -> bool {
        self.connections == 0 && self.lanes.len() == 0 && self.limit == UserLimit::default()
    }

    fn throttled_until(&self) -> MonoTime {
        MonoTime((self.due_ns[0].max(self.due_ns[1]) / 1000).saturating_sub(BURST_US))
    }
}

impl Consumption {
    fn of(client: &Client) -> Consumption {
        let bytes = client.net_input_bytes + client.net_output_bytes + client.out.len() as u64;
        Consumption { commands: client.commands_processed, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Serves users whose clients send a request again at once. Each user is given as its connections and the
    /// microseconds of one request. Returns each user's percentage of the time.
    fn shares(load: &[(u32, u64)]) -> Vec<u64> {
        let (mut users, mut tickets, now) = (Users::default(), Vec::new(), MonoTime(0));
        for (number, &(connections, us)) in load.iter().enumerate() {
            let user = users.index_of(&[number as u8]);
            for _ in 0..connections {
                let ticket = Ticket { user, lane: Lane::Ordered, arrival: users.arrive(now) };
                users.insert(ticket, ClientIndex(tickets.len() as u32), now);
                tickets.push((ticket, number, us));
            }
        }
        let mut times = vec![0; load.len()];
        for _ in 0..100_000 {
            let client = users.next_client(now).unwrap();
            let (ticket, number, us) = &mut tickets[client.as_usize()];
            users.remove(*ticket, now);
            users.note_served(*ticket, *us, now);
            ticket.arrival = users.arrive(now);
            users.insert(*ticket, client, now);
            times[*number] += *us;
        }
        times.iter().map(|us| (us * 200 / times.iter().sum::<u64>()).div_ceil(2)).collect()
    }

    #[test]
    fn a_user_gets_the_mean_of_an_equal_share_and_its_share_on_redis() {
        assert_eq!(shares(&[(40, 10), (2, 10), (2, 10), (2, 10), (2, 10)]), [52, 12, 12, 12, 12]);
        assert_eq!(shares(&[(1, 970), (1, 10), (1, 10), (1, 10)]), [61, 13, 13, 13]);
        assert_eq!(shares(&[(999, 10), (1, 10)]), [75, 25]);
    }
}
