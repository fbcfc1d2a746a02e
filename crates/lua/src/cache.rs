//! The script cache for EVALSHA. Scripts added only by EVAL are evicted in LRU order beyond a few hundred.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::sha::sha1_hex;

use super::engine::Slot;
use super::shebang::Shebang;

/// The maximum number of cached scripts that were added by EVAL.
const EVALUATED_MAX: usize = 500;

/// The digest that names a script: 40 hexadecimal digits, lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sha(pub [u8; 40]);

impl Sha {
    /// The digest of a script.
    pub fn of(script: &[u8]) -> Sha {
        let mut digits = [0; 40];
        for (to, from) in digits.iter_mut().zip(sha1_hex(script).bytes()) {
            *to = from;
        }
        Sha(digits)
    }

    /// Parses a SHA-1 digest from a client. None if it is malformed.
    pub fn parse(text: &[u8]) -> Option<Sha> {
        let mut digits: [u8; 40] = text.try_into().ok()?;
        digits.make_ascii_lowercase();
        Some(Sha(digits))
    }
}

/// How long a script stays cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stay {
    /// The script stays cached while it is among the few hundred most recently used evictable scripts.
    ForNow,
    /// The script stays cached until SCRIPT FLUSH.
    ForGood,
}

/// A script that was compiled.
#[derive(Clone, Debug)]
pub struct CachedScript {
    /// The script's source.
    pub body: Vec<u8>,
    /// The options of the script's `#!` line.
    pub shebang: Shebang,
    /// The script's slot in the Lua state.
    pub slot: Slot,
    /// The script's digest, as it appears in error messages.
    pub id: Arc<[u8]>,
    /// When the script was last used. None if it may not be evicted.
    used: Option<u64>,
}

impl CachedScript {
    /// Is the script exempt from eviction?
    pub fn is_for_good(&self) -> bool {
        self.used.is_none()
    }
}

/// All cached scripts.
#[derive(Clone, Debug, Default)]
pub struct ScriptCache {
    scripts: BTreeMap<Sha, CachedScript>,
    /// The evictable scripts, by last use.
    by_use: BTreeMap<u64, Sha>,
    uses: u64,
    bytes: usize,
}

impl ScriptCache {
    /// Looks up a cached script.
    pub fn get(&self, sha: &Sha) -> Option<&CachedScript> {
        self.scripts.get(sha)
    }

    /// Notes that a script is used.
    pub fn touch(&mut self, sha: &Sha) {
        let Some(script) = self.scripts.get_mut(sha) else { return };
        if let Some(used) = &mut script.used {
            self.by_use.remove(used);
            self.uses += 1;
            *used = self.uses;
            self.by_use.insert(self.uses, *sha);
        }
    }

    /// Exempts a script from eviction.
    pub fn keep(&mut self, sha: &Sha) {
        if let Some(used) = self.scripts.get_mut(sha).and_then(|script| script.used.take()) {
            self.by_use.remove(&used);
        }
    }

    /// Adds a script. Returns the slot of the script that it evicts, if any.
    pub fn add(&mut self, sha: Sha, body: &[u8], shebang: Shebang, slot: Slot, stay: Stay) -> Option<Slot> {
        let is_one_too_many = stay == Stay::ForNow && self.by_use.len() >= EVALUATED_MAX;
        let oldest = if is_one_too_many { self.by_use.pop_first() } else { None };
        let gone = oldest.and_then(|(_, oldest)| self.scripts.remove(&oldest));
        self.bytes -= gone.as_ref().map_or(0, |script| script.body.len());
        let used = (stay == Stay::ForNow).then(|| {
            self.uses += 1;
            self.by_use.insert(self.uses, sha);
            self.uses
        });
        self.bytes += body.len();
        self.scripts.insert(sha, CachedScript { body: body.to_vec(), shebang, slot, id: Arc::new(sha.0), used });
        gone.map(|script| script.slot)
    }

    /// The number of cached scripts.
    pub fn len(&self) -> usize {
        self.scripts.len()
    }

    /// The memory of the scripts' sources and of the cache's index, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes + self.scripts.len() * (size_of::<Sha>() + size_of::<CachedScript>() + 64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_eval_script_is_evicted_first() {
        let mut cache = ScriptCache::default();
        let shebang = Shebang { flags: None, code_at: 0 };
        let scripts: Vec<Vec<u8>> = (0..502).map(|number| format!("return {number}").into_bytes()).collect();
        let shas: Vec<Sha> = scripts.iter().map(|script| Sha::of(script)).collect();
        for (script, sha) in scripts.iter().zip(&shas).take(500) {
            assert_eq!(cache.add(*sha, script, shebang, Slot::default(), Stay::ForNow), None);
        }
        cache.touch(&shas[0]);
        cache.keep(&shas[1]);
        assert_eq!(cache.add(shas[500], &scripts[500], shebang, Slot::default(), Stay::ForNow), None);
        assert_eq!(cache.add(Sha::of(b"kept"), b"kept", shebang, Slot::default(), Stay::ForGood), None);
        assert_eq!(cache.add(shas[501], &scripts[501], shebang, Slot::default(), Stay::ForNow), Some(Slot::default()));
        assert_eq!(cache.len(), 502);
        assert!(cache.get(&shas[0]).is_some() && cache.get(&shas[1]).is_some() && cache.get(&shas[2]).is_none());
        assert_eq!(Sha::parse(b"short"), None);
    }
}
