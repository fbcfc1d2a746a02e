//! Where and how to connect: a URL, completed by environment variables.
//!
//! PostgreSQL's URL is read as libpq reads it. That of MySQL has the same form, with the option names of its client.

use std::collections::BTreeMap;
use std::fmt;

use percent_encoding::percent_decode_str;

const DEFAULT_TIMEOUT_SECONDS: u64 = 10;
const INVALID: &str = "expected postgres:// or mysql://, and then \
                       [USER[:PASSWORD]@]HOST[:PORT][,HOST[:PORT]]/DATABASE[?NAME=VALUE&...]";
/// The supported parameters, and the variables that supply them if the URL does not.
const LIBPQ_PARAMETERS: [(&str, &str); 12] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
];
/// The options of MySQL's client, and libpq's names for them.
const MYSQL_PARAMETERS: [(&str, &str); 6] = [
    ("ssl-mode", "sslmode"),
    ("ssl-ca", "sslrootcert"),
    ("ssl-cert", "sslcert"),
    ("ssl-key", "sslkey"),
    ("socket", "host"),
    ("connect-timeout", "connect_timeout"),
];
/// The invalidator chooses these itself.
const IGNORED_PARAMETERS: [&str; 2] = ["application_name", "target_session_attrs"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Postgres,
    /// MariaDB too.
    Mysql,
}

#[derive(Clone)]
pub struct Target {
    pub protocol: Protocol,
    pub hosts: Vec<Host>,
    /// A URL of MySQL need not name one.
    pub database: String,
    pub user: String,
    pub password: Option<String>,
    pub passfile: Option<String>,
    /// None if neither the URL nor the environment chooses a mode. That acts like `Prefer`.
    pub ssl_mode: Option<SslMode>,
    pub root_certificate: Option<String>,
    pub certificate: Option<String>,
    pub key: Option<String>,
    pub timeout_seconds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// A hostname, an IP address, or the path of a Unix socket. For PostgreSQL, that is the socket's directory.
    pub name: String,
    pub port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SslMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Target {
    /// # Errors
    /// The cause, which quotes no part of the URL that could be a password.
    pub fn parse(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Target, String> {
        let (protocol, rest) = match url.split_once("://") {
            Some(("postgres" | "postgresql", rest)) => (Protocol::Postgres, rest),
            Some(("mysql" | "mariadb", rest)) => (Protocol::Mysql, rest),
            _ => return Err(INVALID.to_owned()),
        };
        let mut parameters = parameters_of(protocol, rest)?;
        for &(name, variable_name) in protocol.variables() {
            if !parameters.contains_key(name) {
                parameters.extend(variable(variable_name).map(|value| (name, value)));
            }
        }
        parameters.retain(|_, value| !value.is_empty());
        if parameters.get("channel_binding").is_some_and(|binding| binding == "require") {
            return Err("channel_binding=require is not supported; use sslmode=verify-full instead".to_owned());
        }
        let user = parameters.remove("user").ok_or("the URL names no user")?;
        let timeout = parameters.get("connect_timeout").map(|seconds| seconds.parse::<u16>());
        let timeout_seconds = match timeout.transpose().map_err(|_| "the timeout must be a number of seconds")? {
            None | Some(0) => DEFAULT_TIMEOUT_SECONDS,
            Some(seconds) => seconds.into(),
        };
        let ports = parameters.get("port").map_or("", |port| port);
        let default_database = if protocol == Protocol::Postgres { user.clone() } else { String::new() };
        Ok(Target {
            protocol,
            hosts: parse_hosts(protocol, parameters.get("host").ok_or(INVALID)?, ports)?,
            database: parameters.remove("dbname").unwrap_or(default_database),
            user,
            password: parameters.remove("password"),
            passfile: parameters.remove("passfile"),
            ssl_mode: parameters.get("sslmode").map(|mode| parse_ssl_mode(protocol, mode)).transpose()?,
            root_certificate: parameters.remove("sslrootcert"),
            certificate: parameters.remove("sslcert"),
            key: parameters.remove("sslkey"),
            timeout_seconds,
        })
    }

    /// The password of the first matching line in a file of the form `HOST:PORT:DATABASE:USER:PASSWORD`.
    pub fn password_in(&self, passfile: &str, host: &Host) -> Option<String> {
        let name = if host.is_socket() { "localhost" } else { &host.name };
        let wanted = [name, &host.port.to_string(), &self.database, &self.user];
        passfile.lines().map(split_passfile_line).find_map(|mut fields| {
            let is_match = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
            (is_match && fields.len() > wanted.len()).then(|| fields.swap_remove(wanted.len()))
        })
    }
}

impl Protocol {
    fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Protocol::Postgres => &LIBPQ_PARAMETERS,
            Protocol::Mysql => &[("password", "MYSQL_PWD")],
        }
    }

    /// The names in a URL's query, each with libpq's name for it.
    fn parameters(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Protocol::Postgres => LIBPQ_PARAMETERS.map(|(name, _)| (name, name)).to_vec(),
            Protocol::Mysql => MYSQL_PARAMETERS.to_vec(),
        }
    }
}

impl Host {
    pub fn is_socket(&self) -> bool {
        self.name.starts_with('/')
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Host { name, port } = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

/// `rest` follows the URL's scheme. The result has libpq's names.
fn parameters_of(protocol: Protocol, rest: &str) -> Result<BTreeMap<&'static str, String>, String> {
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    // Split at the last @, so that no part of an unescaped password ends up in the host, which appears in messages.
    let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (hosts, ports): (Vec<&str>, Vec<&str>) = authority.split(',').map(split_port).unzip();
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let mut pairs = vec![("user", user), ("password", password), ("dbname", database), ("host", &hosts)];
    if ports.contains(|letter| letter != ',') {
        pairs.push(("port", &ports));
    }
    let parameters = protocol.parameters();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let Some((_, libpq_name)) = parameters.iter().find(|(known, _)| *known == name) {
            pairs.push((libpq_name, value));
        } else if !IGNORED_PARAMETERS.contains(&name) {
            let known = parameters.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
            return Err(format!("the URL's query may have only {known}; write a ? in a password as %3F"));
        }
    }
    let decode = |(name, value): (&'static str, &str)| match percent_decode_str(value).decode_utf8() {
        Ok(value) if !value.contains('\0') => Ok((name, value.into_owned())),
        _ => Err(format!("the URL's {name} has an invalid escape; write % as %25")),
    };
    pairs.into_iter().filter(|(_, value)| !value.is_empty()).map(decode).collect()
}

fn split_port(text: &str) -> (&str, &str) {
    match text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or(rest)),
        None => text.split_once(':').unwrap_or((text, "")),
    }
}

/// There is one port for each host, or one for all.
fn parse_hosts(protocol: Protocol, names: &str, ports: &str) -> Result<Vec<Host>, String> {
    let default_port = if protocol == Protocol::Postgres { 5432 } else { 3306 };
    let parse_host = |(name, port): (&str, &str)| {
        let port = if port.is_empty() { default_port } else { port.parse().map_err(|_| INVALID)? };
        if name.is_empty() { Err(INVALID.to_owned()) } else { Ok(Host { name: name.to_owned(), port }) }
    };
    names.split(',').zip(ports.split(',').cycle()).map(parse_host).collect()
}

fn parse_ssl_mode(protocol: Protocol, mode: &str) -> Result<SslMode, &'static str> {
    match (protocol, mode.to_ascii_lowercase().as_str()) {
        (Protocol::Postgres, "disable") | (Protocol::Mysql, "disabled") => Ok(SslMode::Disable),
        (Protocol::Postgres, "allow" | "prefer") | (Protocol::Mysql, "preferred") => Ok(SslMode::Prefer),
        (Protocol::Postgres, "require") | (Protocol::Mysql, "required") => Ok(SslMode::Require),
        (Protocol::Postgres, "verify-ca") | (Protocol::Mysql, "verify_ca") => Ok(SslMode::VerifyCa),
        (Protocol::Postgres, "verify-full") | (Protocol::Mysql, "verify_identity") => Ok(SslMode::VerifyFull),
        (Protocol::Postgres, _) => Err("sslmode must be disable, allow, prefer, require, verify-ca or verify-full"),
        (Protocol::Mysql, _) => Err("ssl-mode must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY"),
    }
}

/// A backslash escapes the next character.
fn split_passfile_line(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(letters.next().unwrap_or('\\')),
            _ => field.push(letter),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(target: &Target) -> Vec<String> {
        target.hosts.iter().map(Host::to_string).collect()
    }

    #[test]
    fn the_url_wins_over_the_environment() {
        let environment = |name: &str| match name {
            "PGPASSWORD" | "PGUSER" => Some("environment".to_owned()),
            "PGPORT" => Some("7".to_owned()),
            _ => None,
        };
        let target = Target::parse("postgresql://app:a%40b/c@d@one:1,[::1]/shop?sslmode=require", environment).unwrap();
        assert_eq!(hosts(&target), ["one:1", "[::1]:5432"]);
        assert_eq!((&*target.user, target.password.as_deref()), ("app", Some("a@b/c@d")));
        assert_eq!((&*target.database, target.ssl_mode), ("shop", Some(SslMode::Require)));
        let target = Target::parse("postgres://one,two", environment).unwrap();
        assert_eq!(hosts(&target), ["one:7", "two:7"]);
        assert_eq!((&*target.database, target.password.as_deref()), ("environment", Some("environment")));
        let target = Target::parse("postgres://app@/shop?host=/run/postgresql", |_| None).unwrap();
        assert!(target.hosts[0].is_socket());
    }

    #[test]
    fn a_url_of_mysql_has_the_names_of_its_client() {
        let environment = |name: &str| Some(name.to_owned());
        let target = Target::parse("mysql://app@one,two:7/shop?ssl-mode=VERIFY_CA&ssl-ca=ca.pem", environment).unwrap();
        assert_eq!(hosts(&target), ["one:3306", "two:7"]);
        assert_eq!((target.ssl_mode, target.root_certificate.as_deref()), (Some(SslMode::VerifyCa), Some("ca.pem")));
        assert_eq!((target.password.as_deref(), target.certificate), (Some("MYSQL_PWD"), None));
        let target = Target::parse("mariadb://app@localhost?socket=/run/mysqld/mysqld.sock", environment).unwrap();
        assert!(target.hosts[0].is_socket() && target.database.is_empty());
    }

    #[test]
    fn an_error_never_quotes_the_password() {
        for url in [
            "mongodb://u:secret@h/d",
            "postgres://u:secret?secret@h/d",
            "postgres://u:secret/d",
            "postgres://u:secret%ff@h/d",
            "postgres://u:secret@h/d?sslmode=secret",
            "postgres://u:secret@h/d?channel_binding=require",
            "postgres://:secret@h/d",
            "mysql://u:secret@h/d?sslmode=require",
            "mysql://u:secret@h/d?ssl-mode=secret",
        ] {
            let error = Target::parse(url, |_| None).err().expect(url);
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn the_first_matching_line_of_the_password_file_counts() {
        let target = Target::parse("postgres://app@db/shop", |_| None).unwrap();
        let file = "# comment\r\ndb:5432:shop:app\r\nother:*:*:*:no\r\ndb:*:shop:app:a\\:b\\\\\r\n*:*:*:*:late\r\n";
        assert_eq!(target.password_in(file, &target.hosts[0]).as_deref(), Some("a:b\\"));
        assert_eq!(target.password_in("db:1:*:*:no", &target.hosts[0]), None);
    }
}
