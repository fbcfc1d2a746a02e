//! Tests of entries.

use super::*;
use crate::base::Rng;
use crate::storage::ByteRegion;
use crate::storage::mover::{Mover, NodePlace};

struct Owned(RawEntry);

impl Owned {
    fn edit(&mut self) -> EntryMut<'_> {
        // SAFETY: the test owns the entry.
        unsafe { EntryMut::from_slot(&mut self.0) }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        destroy(self.0);
    }
}

#[test]
fn an_inline_value_behaves_as_a_vec() {
    let mut rng = Rng::new(1);
    for round in 0..if cfg!(miri) { 3 } else { 60 } {
        let key = vec![b'k'; rng.below(400) as usize];
        let mut model: Vec<u8> = vec![7; rng.below(300) as usize];
        let mut entry = Owned(create(&key, NewValue::Bytes(Encoding::Packed, &model), Type::Hash, None, round));
        let mut expire = None;
        for _ in 0..if cfg!(miri) { 20 } else { 200 } {
            if rng.below(10) == 0 {
                expire = if rng.below(2) == 0 { Some(rng.next_u64() as i64) } else { None };
                entry.edit().set_expire(expire);
            }
            let at = rng.below(model.len() as u64 + 1) as usize;
            let remove = rng.below((model.len() - at) as u64 + 1).min(rng.below(60)) as usize;
            let insert = rng.below(60) as usize;
            let byte = rng.below(256) as u8;
            let mut edit = entry.edit();
            let mut region = edit.region();
            region.splice(at, remove, insert);
            region.bytes_mut()[at..at + insert].fill(byte);
            ByteRegion::splice(&mut model, at, remove, insert);
            model[at..at + insert].fill(byte);
            let read = entry.edit().into_ref();
            assert_eq!(read.key(), key);
            assert_eq!((read.expire_at(), read.lru(), read.value_type()), (expire, round, Type::Hash));
            assert!(matches!(read.value(), Value::Bytes(bytes) if bytes == model));
        }
    }
}

#[test]
fn the_key_does_not_push_a_string_into_the_next_size_class() {
    for len in (0..4096).step_by(if cfg!(miri) { 500 } else { 1 }) {
        let value = vec![7; len];
        let (mut entry, created) = alloc::measure(|| {
            let value = NewValue::Bytes(Encoding::Inline, &value);
            let mut entry = Owned(create(b"session:12345678", value, Type::String, None, 0));
            let read = entry.edit().into_ref();
            assert!(read.allocated_bytes() <= good_size(read.used()), "a string of {len} is smaller inline");
            entry.edit().set_expire(Some(1));
            entry
        });
        let bytes = entry.edit().read().allocated_bytes();
        assert!(bytes <= good_size(len) + 64, "{bytes} bytes for a string of {len}");
        assert!(cfg!(miri) || created == bytes as i64, "{created} bytes are allocated, but {bytes} are reported");
    }
}

#[test]
fn an_external_string_behaves_as_an_inline_one() {
    let mut rng = Rng::new(2);
    let mut externals = 0;
    let ((), leaked) = alloc::measure(|| {
        for _ in 0..if cfg!(miri) { 3 } else { 60 } {
            let key = vec![b'k'; [0, 16, 40, 300][rng.below(4) as usize]];
            let (mut model, mut expire) = (vec![1; 2048], None);
            let mut entry = Owned(create(&key, NewValue::Bytes(Encoding::Inline, &model), Type::String, None, 9));
            for _ in 0..if cfg!(miri) { 20 } else { 100 } {
                match rng.below(6) {
                    0 | 1 => {
                        let len = [5, 255, 512, 700, 995, 1024, 2040, 4095][rng.below(8) as usize];
                        model = (0..len).map(|_| rng.next_u64() as u8).collect();
                        entry.edit().replace_value(Type::String, NewValue::Bytes(Encoding::Inline, &model));
                    }
                    2 => {
                        expire = (rng.below(2) == 0).then(|| rng.next_u64() as i64);
                        entry.edit().set_expire(expire);
                    }
                    3 => {
                        entry.0 = relocate(entry.0);
                        entry.edit().move_nodes(NodePlace::default(), &mut Mover::of_everything());
                    }
                    4 => {
                        entry.edit().region().bytes_mut()[3] ^= 1;
                        model[3] ^= 1;
                    }
                    _ => {
                        entry.edit().replace_value(Type::String, NewValue::Int(1));
                        entry.edit().replace_value(Type::String, NewValue::Bytes(Encoding::Inline, &model));
                    }
                }
                let original = entry.edit().into_ref();
                externals += usize::from(original.is_external());
                let mut copies = crate::storage::EntryCopies::default();
                copies.push(original);
                assert_eq!(copies.bytes(), original.used());
                for read in [original, copies.iter().next().unwrap()] {
                    assert_eq!((read.key(), read.expire_at(), read.lru()), (&key[..], expire, 9));
                    assert!(matches!(read.value(), Value::Bytes(bytes) if bytes == model));
                }
            }
        }
    });
    assert_eq!(leaked, 0);
    assert!(externals > 0);
}

#[test]
fn values_of_all_kinds_replace_each_other() {
    let mut entry = Owned(create(b"key", NewValue::Int(5), Type::String, Some(9), 0xabcdef));
    entry.edit().set_int(-6);
    assert!(matches!(entry.edit().value(), Value::Int(-6)));
    let blob = || Box::new(Object::Blob(crate::storage::Shared::new(vec![1; 100])));
    for size in [0, 1, 40, 255, 256, 300, 4000, 3] {
        assert!(entry.edit().replace_value(Type::String, NewValue::Bytes(Encoding::Inline, &vec![2; size])).is_none());
        assert!(matches!(entry.edit().value(), Value::Bytes(bytes) if bytes.len() == size));
        assert!(entry.edit().replace_value(Type::String, NewValue::Object(Encoding::Blob, blob())).is_none());
        assert!(entry.edit().object_mut().is_some());
        let read = entry.edit().into_ref();
        assert_eq!((read.key(), read.expire_at(), read.lru()), (&b"key"[..], Some(9), 0xabcdef));
        assert!(entry.edit().replace_value(Type::String, NewValue::Int(1)).is_some());
    }
}
