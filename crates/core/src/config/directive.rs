//! The metadata of one directive, and the macro that turns the directive table into a struct with typed fields.

use super::setting::{Line, Origin, Setting, Shape};
use super::special::MemoryOrPercent;
use super::table::{Config, DIRECTIVES};

/// The lowest `process-memory-limit` other than zero.
const PROCESS_LIMIT_MIN: u64 = 16 << 20;

/// When and by whom a directive may be changed, and who may see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u8);

impl Flags {
    /// CONFIG SET may change the directive.
    pub(crate) const MODIFIABLE: Flags = Flags(0);
    /// Only a configuration file or the command line may set the directive.
    pub const IMMUTABLE: Flags = Flags(1);
    /// CONFIG GET returns the directive only for its exact name, not for a glob pattern.
    pub const HIDDEN: Flags = Flags(2);
    /// CONFIG SET needs `enable-protected-configs`.
    pub const PROTECTED: Flags = Flags(4);
    /// The directive's value is never logged.
    pub const SENSITIVE: Flags = Flags(8);
    /// CONFIG SET rejects the directive while the dataset is loading.
    pub const DENY_LOADING: Flags = Flags(16);
    /// Setting the directive has an effect even if its value is unchanged, because it names a resource, such as a file,
    /// that may have changed.
    pub const VOLATILE: Flags = Flags(32);
    /// The directive has no effect. It is accepted so that other servers' configuration files load.
    pub const UNUSED: Flags = Flags(64);
    /// The directive enables a feature that Russet does not have. CONFIG SET rejects any value except the default. At
    /// startup, such a value is ignored with a warning.
    pub const ABSENT: Flags = Flags(128);

    /// Both sets of flags.
    pub(crate) const fn or(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }

    /// Whether all of `other` is set.
    pub const fn contains(self, other: Flags) -> bool {
        self.0 & other.0 == other.0
    }
}

/// A function that parses a directive's arguments into its `Config` field.
type Read = fn(&mut Config, &[&[u8]], &Shape, Origin) -> Result<(), String>;

/// One row of the directive table. Its function pointers access the directive's typed field in `Config`.
#[derive(Debug)]
pub struct Directive {
    /// The directive's canonical name, followed by its aliases.
    pub names: &'static [&'static str],
    /// A one-line description of the directive.
    pub doc: &'static str,
    /// The section of the directive table in which the directive is listed.
    pub section: &'static str,
    /// When the directive may be changed, and whether it is visible.
    pub flags: Flags,
    /// The values that the directive accepts.
    pub shape: Shape,
    /// Whether the value is made of several words.
    pub is_list: bool,
    pub(super) read: Read,
    pub(super) show: fn(&Config, &Shape) -> Vec<u8>,
    pub(super) lines: fn(&Config, &Config, &Shape) -> Vec<Line>,
    pub(super) is_equal: fn(&Config, &Config) -> bool,
}

impl Directive {
    /// Finds a directive by its name or an alias, ignoring case.
    pub fn find(name: &[u8]) -> Option<&'static Directive> {
        let is_named = |known: &&str| known.as_bytes().eq_ignore_ascii_case(name);
        DIRECTIVES.iter().find(|directive| directive.names.iter().any(is_named))
    }

    /// The canonical name in files and replies.
    pub fn name(&self) -> &'static str {
        self.names[0]
    }

    /// Parses the arguments into the directive's field. After an error the field's value is unspecified, so callers
    /// should pass a copy of the configuration.
    pub fn read(&self, config: &mut Config, words: &[&[u8]], origin: Origin) -> Result<(), String> {
        // A replica without its master's data is never promoted automatically.
        if self.name() == "cluster-replica-no-failover"
            && matches!(words, [word] if word.eq_ignore_ascii_case(b"if-empty"))
        {
            return self.read(config, &[b"no"], origin);
        }
        if self.accepts_percentage() {
            config.maxmemory_percent = 0;
            if words.iter().any(|word| word.ends_with(b"%")) {
                let mut share = MemoryOrPercent::Bytes(0);
                share.read(words, &Shape::MemoryOrPercent, origin)?;
                // Store only the percentage. The server converts it to bytes, because only the server knows the
                // process's memory limit.
                config.maxmemory = 0;
                config.maxmemory_percent = share.bytes(100) as u8;
                return Ok(());
            }
        }
        (self.read)(config, words, &self.shape, origin)?;
        // A limit this small is almost certainly missing its unit, and would evict every key.
        if (1..PROCESS_LIMIT_MIN).contains(&config.process_memory_limit) {
            return Err("argument must be 0 or at least 16mb".to_owned());
        }
        Ok(())
    }

    /// The value as CONFIG GET shows it.
    pub fn show(&self, config: &Config) -> Vec<u8> {
        (self.show)(config, &self.shape)
    }

    /// The configuration file lines that express the directive's value. `default` is the configuration that applies if
    /// the file has no such lines.
    pub fn lines(&self, config: &Config, default: &Config) -> Vec<Line> {
        if self.accepts_percentage() && config.maxmemory_percent > 0 {
            return vec![Line { words: format!("{}%", config.maxmemory_percent).into_bytes(), is_forced: true }];
        }
        (self.lines)(config, default, &self.shape)
    }

    /// Whether the directive's value in `config` enables a feature that Russet does not have.
    pub(crate) fn is_in_vain(&self, config: &Config) -> bool {
        self.flags.contains(Flags::ABSENT) && !self.is_equal(config, &Config::default())
    }

    /// Names of the directives that have no effect and that `config` changes from their defaults.
    pub fn ignored_in(config: &Config) -> Vec<&'static str> {
        let default = Config::default();
        let unused = DIRECTIVES.iter().filter(|directive| directive.flags.contains(Flags::UNUSED));
        unused.filter(|directive| !directive.is_equal(config, &default)).map(Directive::name).collect()
    }

    /// The error message for a value that enables a feature that Russet does not have (see `is_in_vain`).
    pub fn refusal(&self) -> &'static str {
        match self.name() {
            name if name.starts_with("rdma-") => "No RDMA building support.",
            _ => "this server does not have what other values than the default ask for",
        }
    }

    /// Whether both configurations agree on this directive.
    pub fn is_equal(&self, one: &Config, other: &Config) -> bool {
        (self.is_equal)(one, other) && (!self.accepts_percentage() || one.maxmemory_percent == other.maxmemory_percent)
    }

    fn accepts_percentage(&self) -> bool {
        matches!(self.shape, Shape::MemoryOrShareOfProcess)
    }
}

/// Declares the directive table, as sections of rows `"name" | "alias" => field: Type = default, FLAGS, shape;`. The
/// shape may be omitted if the type's default shape applies.
macro_rules! directives {
    ($(
        section $section:literal {
            $(
                #[doc = $doc:literal]
                $name:literal $(| $alias:literal)* => $field:ident: $type:ty = $default:expr, $flags:expr $(, $shape:expr)?;
            )*
        }
    )*) => {
        /// The configuration of a server: one field for each directive, named after it with underscores.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Config {
            $($(
                #[doc = $doc]
                pub $field: $type,
            )*)*
            /// The percentage from which `maxmemory` is computed; zero if it was given in bytes.
            pub maxmemory_percent: u8,
        }

        impl Default for Config {
            fn default() -> Config {
                Config { $($($field: $default,)*)* maxmemory_percent: 0 }
            }
        }

        /// Every directive, section by section.
        pub static DIRECTIVES: &[Directive] = &[
            $($(
                Directive {
                    names: &[$name $(, $alias)*],
                    doc: $doc.trim_ascii_start(),
                    section: $section,
                    flags: $flags,
                    shape: shape_or(<$type as Setting>::SHAPE, &[$($shape)?]),
                    is_list: <$type as Setting>::IS_LIST,
                    read: |config, words, shape, origin| config.$field.read(words, shape, origin),
                    show: |config, shape| config.$field.show(shape),
                    lines: |config, default, shape| config.$field.lines(&default.$field, shape),
                    is_equal: |one, other| one.$field == other.$field,
                },
            )*)*
        ];
    };
}
pub(super) use directives;

/// The `Shape` that a table row specifies, or else the default shape of its type.
pub(super) const fn shape_or(of_type: Shape, given: &[Shape]) -> Shape {
    if given.is_empty() { of_type } else { given[0] }
}
