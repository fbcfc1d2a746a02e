//! The wording of script errors. Calls through `redis` get Redis's messages. Only Valkey has `server`, so calls through
//! it get Valkey's. The two tables are otherwise identical.

use super::engine::Kind;

/// The API table that a script called, which selects the wording of errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Words {
    /// The `redis` table.
    #[default]
    Redis,
    /// The `server` table.
    Valkey,
}

impl Words {
    /// The table's name.
    pub fn table(self) -> &'static str {
        match self {
            Words::Redis => "redis",
            Words::Valkey => "server",
        }
    }

    /// The error message for an unknown command.
    pub fn unknown_command(self) -> &'static str {
        match self {
            Words::Redis => "Unknown Redis command called from script",
            Words::Valkey => "Unknown command called from script",
        }
    }

    /// The error message for a wrong number of arguments.
    pub fn wrong_arity(self) -> &'static str {
        match self {
            Words::Redis => "Wrong number of args calling Redis command from script",
            Words::Valkey => "Wrong number of args calling command from script",
        }
    }

    /// The error message for a command that scripts may not call.
    pub fn not_allowed(self) -> &'static str {
        match self {
            Words::Redis => "This Redis command is not allowed from script",
            Words::Valkey => "This Valkey command is not allowed from script",
        }
    }

    /// The error message for a call without a command name.
    pub(super) fn no_argument(self) -> &'static str {
        match self {
            Words::Redis => "ERR Please specify at least one argument for this redis lib call",
            Words::Valkey => "ERR Please specify at least one argument for this call",
        }
    }

    /// The error message for an argument that is neither a string nor a number.
    pub(super) fn bad_argument(self) -> &'static str {
        match self {
            Words::Redis => "ERR Lua redis lib command arguments must be strings or integers",
            Words::Valkey => "ERR Command arguments must be strings or integers",
        }
    }

    /// The error for a killed script, or for a killed function that was registered through this table.
    pub fn killed(self, kind: Kind) -> &'static str {
        match (self, kind) {
            (Words::Valkey, Kind::Functions) => "ERR Script killed by user with FUNCTION KILL.",
            _ => "ERR Script killed by user with SCRIPT KILL...",
        }
    }
}
