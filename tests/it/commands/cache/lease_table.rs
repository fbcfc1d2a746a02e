//! Cases of the lease table that requests cannot produce on demand.

use russet_core::base::{KeyOrder, MonoTime, Slot};
use russet_data::keyspace::{DbIndex, Keyspace};

const DB: DbIndex = DbIndex(0);
const NOW: MonoTime = MonoTime(1);
const LATER: MonoTime = MonoTime(100);

fn keyspace() -> Keyspace {
    let mut keyspace = Keyspace::new(1, 1, KeyOrder::BySlot);
    keyspace.leases.bytes_max = usize::MAX;
    keyspace
}

#[test]
fn a_migrated_slot_is_invalid_at_once_and_swept_in_slices() {
    let mut keyspace = keyspace();
    (0..1000).for_each(|n| keyspace.db(DB).set_absent(format!("{{tag}}{n}").as_bytes(), LATER));
    keyspace.db(DB).set_absent(b"other", LATER);
    keyspace.leases.invalidate_slot(Slot::of_key(b"tag"));
    assert!(keyspace.db(DB).fallback(b"{tag}1", NOW).is_none());
    let token = keyspace.db(DB).grant_lease(0, b"{tag}1", LATER);
    assert!(keyspace.expire_leases(NOW, 10));
    assert_eq!(keyspace.leases.fallback_count(), 990);
    while keyspace.expire_leases(NOW, 10) {
        keyspace.leases.check_invariants();
    }
    assert_eq!((keyspace.leases.fallback_count(), keyspace.leases.next_due()), (1, Some(LATER)));
    assert!(keyspace.db(DB).is_valid_token(b"{tag}1", token.as_bytes(), NOW));
}

#[test]
fn a_key_does_not_see_the_record_of_another_key_with_its_hash() {
    let mut keyspace = keyspace();
    keyspace.db(DB).set_absent(b"a", LATER);
    let other = b"b".to_vec();
    keyspace.know_key(&other, keyspace.key_hasher().hash(b"a"));
    assert!(keyspace.db(DB).fallback(&other, NOW).is_none());
    keyspace.db(DB).grant_lease(0, &other, LATER);
    assert!(keyspace.db(DB).fallback(&other, NOW).is_none());
    assert!(!keyspace.db(DB).is_leased(b"a", NOW));
}
