//! Carries newer settings through the released `Config`, which cannot gain a field.
//!
//! A `Config` is all that passes from loading to `Node::new`, and through CONFIG SET and CONFIG REWRITE. The newer
//! settings travel in its field `rdma_bind`, which is free because `rdma-bind` never retains a value. The field holds one
//! sorted `name value` text for each setting that differs from its default. Only this file knows that representation;
//! other code reads `Settings`.

use super::choice::{self, choices, not_one_of};
use super::directive::Directive;
use super::setting::{Origin, Setting, Shape, Text, only_word};
use super::special::Addresses;
use super::table::{Config, Settings};

const POLICY: &str = "maxmemory-policy";
const POLICY_SHAPE: Shape = choice::MaxmemoryPolicy::SHAPE;

choices! {
    /// Which keys are evicted when memory is full. A later policy appears as the closest of these.
    MaxmemoryPolicy {
        VolatileLru = "volatile-lru", VolatileLfu = "volatile-lfu", VolatileRandom = "volatile-random",
        VolatileTtl = "volatile-ttl", VolatileLrm = "volatile-lrm", AllkeysLru = "allkeys-lru",
        AllkeysLfu = "allkeys-lfu", AllkeysRandom = "allkeys-random", AllkeysLrm = "allkeys-lrm",
        AllkeysS3fifo = "allkeys-s3fifo", NoEviction = "noeviction",
    }
}

crate::conversions! {
    MaxmemoryPolicy = choice::MaxmemoryPolicy {
        VolatileLru, VolatileLfu, VolatileRandom, VolatileTtl, VolatileLrm, AllkeysLru, AllkeysLfu, AllkeysRandom,
        AllkeysLrm, AllkeysS3fifo, NoEviction,
    }
    later {
        AllkeysAdaptive => AllkeysLfu,
    }
}

/// Makes a directive store its value in the `rdma_bind` field, which holds all newer settings.
macro_rules! carried {
    ($name:literal, $type:ty, $default:expr, $($other_fields:tt)*) => {{
        use $crate::config::released::{load, store};
        Directive {
            read: |config, words, shape, origin| {
                let mut value = load::<$type>(config, $name, $default, shape);
                value.read(words, shape, origin)?;
                store::<$type>(config, $name, &value, &$default, shape);
                Ok(())
            },
            show: |config, shape| load::<$type>(config, $name, $default, shape).show(shape),
            lines: |config, default, shape| {
                load::<$type>(config, $name, $default, shape).lines(&load(default, $name, $default, shape), shape)
            },
            is_equal: |one, other| $crate::config::released::is_equal(one, other, $name),
            $($other_fields)*
        }
    }};
}
pub(super) use carried;

impl Settings {
    /// Which keys are evicted when memory is full.
    #[inline]
    pub fn maxmemory_policy(&self, config: &Config) -> choice::MaxmemoryPolicy {
        unless_reassigned(self.maxmemory_policy, config)
    }
}

/// Parses the value of `maxmemory-policy`.
pub(super) fn maxmemory_policy(config: &Config) -> choice::MaxmemoryPolicy {
    unless_reassigned(load(config, POLICY, config.maxmemory_policy.into(), &POLICY_SHAPE), config)
}

/// A program may assign the released field at any time. `policy` counts only while that field agrees with it.
#[inline]
fn unless_reassigned(policy: choice::MaxmemoryPolicy, config: &Config) -> choice::MaxmemoryPolicy {
    if config.maxmemory_policy == MaxmemoryPolicy::from(policy) { policy } else { config.maxmemory_policy.into() }
}

/// Adapts the table row of `maxmemory-policy`, so that it accepts the later policies too.
pub(super) const fn with_later_policies(row: Directive) -> Directive {
    Directive {
        shape: POLICY_SHAPE,
        read: |config, words, shape, origin| {
            let mut policy = maxmemory_policy(config);
            policy.read(words, shape, origin)?;
            config.maxmemory_policy = policy.into();
            let closest = config.maxmemory_policy.into();
            store(config, POLICY, &policy, &closest, shape);
            Ok(())
        },
        show: |config, shape| maxmemory_policy(config).show(shape),
        lines: |config, default, shape| maxmemory_policy(config).lines(&maxmemory_policy(default), shape),
        is_equal: |one, other| maxmemory_policy(one) == maxmemory_policy(other),
        ..row
    }
}

/// Adapts the table row of `rdma-bind`, so that setting it does not overwrite the newer settings that are stored in
/// the field `rdma_bind`.
pub(super) const fn as_carrier(row: Directive) -> Directive {
    carried!("rdma-bind", Addresses, Addresses::default(), ..row)
}

/// Parses a stored setting, as CONFIG SET would.
pub(super) fn load<T: Setting>(config: &Config, name: &str, default: T, shape: &Shape) -> T {
    let Some(text) = text(config, name) else { return default };
    let words: Vec<&[u8]> = text.split(|&byte| T::IS_LIST && byte == b' ').collect();
    let mut value = default.clone();
    if value.read(&words, shape, Origin::Set).is_ok() { value } else { default }
}

pub(super) fn store<T: Setting>(config: &mut Config, name: &str, value: &T, default: &T, shape: &Shape) {
    let texts = &mut config.rdma_bind.0;
    texts.retain(|text| value_in(text, name).is_none());
    if value != default {
        texts.push(Text([name.as_bytes(), b" ", &value.show(shape)].concat()));
        texts.sort();
    }
}

pub(super) fn is_equal(one: &Config, other: &Config, name: &str) -> bool {
    text(one, name) == text(other, name)
}

fn text<'a>(config: &'a Config, name: &str) -> Option<&'a [u8]> {
    config.rdma_bind.0.iter().find_map(|text| value_in(text, name))
}

fn value_in<'a>(text: &'a [u8], name: &str) -> Option<&'a [u8]> {
    text.strip_prefix(name.as_bytes())?.strip_prefix(b" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Line;

    #[test]
    fn a_later_policy_appears_as_the_closest_released_one_until_that_field_is_assigned() {
        let mut config = Config::default();
        assert_eq!(Settings::of(&config), Settings::default());
        Directive::find(POLICY.as_bytes()).unwrap().read(&mut config, &[b"allkeys-adaptive"], Origin::Set).unwrap();
        assert_eq!(config.maxmemory_policy, MaxmemoryPolicy::AllkeysLfu);
        let settings = Settings::of(&config);
        assert_eq!(settings.maxmemory_policy(&config), choice::MaxmemoryPolicy::AllkeysAdaptive);
        config.maxmemory_policy = MaxmemoryPolicy::VolatileTtl;
        for settings in [settings, Settings::of(&config)] {
            assert_eq!(settings.maxmemory_policy(&config), choice::MaxmemoryPolicy::VolatileTtl);
        }
    }

    #[test]
    fn carried_settings_are_independent_and_leave_nothing_behind() {
        let [policy, bind] = ["maxmemory-policy", "rdma-bind"].map(|name| Directive::find(name.as_bytes()).unwrap());
        let (mut config, default) = (Config::default(), Config::default());
        policy.read(&mut config, &[b"ALLKEYS-adaptive"], Origin::Set).unwrap();
        assert!(bind.show(&config).is_empty() && !bind.is_in_vain(&config));
        assert!(!policy.is_equal(&config, &Config { maxmemory_policy: config.maxmemory_policy, ..default.clone() }));
        bind.read(&mut config, &[b"a", b"b"], Origin::Set).unwrap();
        assert_eq!(bind.show(&config), b"a b");
        bind.read(&mut config, &[b""], Origin::Set).unwrap();
        assert_eq!(policy.lines(&config, &default), [Line { words: "allkeys-adaptive".into(), is_forced: true }]);
        policy.read(&mut config, &[b"noeviction"], Origin::Set).unwrap();
        assert_eq!(config, default);
    }
}
