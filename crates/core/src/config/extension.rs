//! Settings that have no field in `Config`. That public struct is exhaustive, so adding a field would break its API.
//!
//! They must still travel with a `Config` through loading, CONFIG SET and CONFIG REWRITE. They are stored in the field
//! `rdma_bind`, which is free because `rdma-bind` never retains a value. The field holds one sorted `name value` text
//! for each setting that differs from its default. Only this file knows that representation.

use super::choice::MaxmemoryPolicy;
use super::directive::Directive;
use super::setting::{Line, Origin, Setting, Shape, Text, only_word};
use super::special::Addresses;
use super::table::Config;

const ADAPTIVE: &str = "allkeys-adaptive";

/// The names of all eviction policies: those of the public `MaxmemoryPolicy` enum, with `ADAPTIVE` inserted before the
/// last.
const POLICIES: [&str; 12] = {
    let Shape::Choice(released) = MaxmemoryPolicy::SHAPE else { panic!("a policy is a choice") };
    let mut names = [ADAPTIVE; 12];
    names.split_at_mut(11).0.copy_from_slice(released);
    names.swap(10, 11);
    names
};

/// Makes a directive store its value in the `rdma_bind` field, which holds all extension settings.
macro_rules! carried {
    ($name:literal, $type:ty, $default:expr, $($other_fields:tt)*) => {{
        use $crate::config::extension::{load, store};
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
            is_equal: |one, other| $crate::config::extension::is_equal(one, other, $name),
            $($other_fields)*
        }
    }};
}
pub(super) use carried;

/// Whether `maxmemory-policy` is `allkeys-adaptive`. The public enum lacks that policy, so the `Config` field then
/// holds the closest one, `allkeys-lfu`.
pub fn is_adaptive(config: &Config) -> bool {
    config.maxmemory_policy == MaxmemoryPolicy::AllkeysLfu && text(config, ADAPTIVE).is_some()
}

/// Adds `allkeys-adaptive` to the row of `maxmemory-policy`.
pub(super) const fn with_adaptive(row: Directive) -> Directive {
    Directive {
        shape: Shape::Choice(&POLICIES),
        read: |config, words, shape, origin| {
            let is_adaptive = only_word(words)?.eq_ignore_ascii_case(ADAPTIVE.as_bytes());
            config.maxmemory_policy.read(if is_adaptive { &[b"allkeys-lfu"] } else { words }, shape, origin)?;
            store(config, ADAPTIVE, &is_adaptive, &false, &Shape::Bool);
            Ok(())
        },
        show: |config, _| policy_name(config).into(),
        lines: |config, default, _| {
            vec![Line { words: policy_name(config).into(), is_forced: policy_name(config) != policy_name(default) }]
        },
        is_equal: |one, other| policy_name(one) == policy_name(other),
        ..row
    }
}

/// Adapts the table row of `rdma-bind`, so that setting it does not overwrite the extension settings that are stored in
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

fn policy_name(config: &Config) -> &'static str {
    if is_adaptive(config) { ADAPTIVE } else { config.maxmemory_policy.name() }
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
        assert_eq!(policy.lines(&config, &default), [Line { words: ADAPTIVE.into(), is_forced: true }]);
        policy.read(&mut config, &[b"noeviction"], Origin::Set).unwrap();
        assert_eq!(config, default);
    }
}
