//! Connection options, and the connector that applies them.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, value_parser};
use futures_util::future::BoxFuture;
use tokio::net::UnixStream;

use super::endpoint::Endpoint;
use super::local::credentials::refresh_credentials;
use super::output::PathContext;
use super::password_file::PasswordFile;
use super::tls::TlsClient;
use super::{config_file, secrets};
use crate::admin::address::Address;
use crate::admin::{Connection, Connector, Error, ErrorKind, Fault, Result, Stream, TlsFault, bail};
use crate::base::disk::reason;
use crate::config::file::Role;
use crate::config::{Config, Text};
use crate::endpoint::connect_tcp;

#[derive(Args, Clone)]
#[command(next_help_heading = "Connection options")]
pub(super) struct ConnectionOptions {
    /// ACL user
    #[arg(long, global = true, env = "RUSSET_USER", hide_env_values = true)]
    pub(super) user: Option<String>,
    /// Password; REDISCLI_AUTH and VALKEYCLI_AUTH are read too
    #[arg(
        long,
        short = 'a',
        alias = "pass",
        global = true,
        env = "RUSSET_PASSWORD",
        hide_env_values = true,
        allow_hyphen_values = true
    )]
    password: Option<String>,
    /// Read the password from a file
    #[arg(long, global = true, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Prompt for the password
    #[arg(long, global = true, conflicts_with = "password_file")]
    askpass: bool,
    #[arg(skip)]
    typed_password: OnceLock<Result<Vec<u8>>>,
    /// A server's configuration file, which supplies the password and TLS settings
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Use TLS; implied by the other TLS options
    #[arg(long, global = true)]
    pub(super) tls: bool,
    /// CA certificate that signed the nodes' certificates [default: the system's CAs]
    #[arg(long, global = true, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Certificate to present
    #[arg(long, global = true, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, global = true, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Require this name in the nodes' certificates [default: --sni, or the hostname]
    #[arg(long, global = true, value_name = "NAME")]
    peer_name: Option<String>,
    /// Server name to send in the TLS handshake, and to verify [default: the hostname]
    #[arg(long, global = true, value_name = "NAME")]
    sni: Option<String>,
    /// Time limit for connecting and for each reply
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    timeout: u32,
}

impl ConnectionOptions {
    /// The configuration from the `--config` file, or the defaults.
    pub(super) fn server_config(&self) -> Result<Config> {
        let load = |role| config_file::load(self.config.as_deref(), b"", role);
        let mut config = load(Role::Server).or_else(|error| load(Role::Sentinel).map_err(|_| error))?.config;
        if let Some(path) = &self.config {
            refresh_credentials(path, &mut config);
        }
        Ok(config)
    }

    /// The password from an option or from `RUSSET_PASSWORD`, and the file that it comes from, if any. That file may be a
    /// pipe, so both are read at once.
    pub(super) fn password(&self) -> Result<(Option<Vec<u8>>, Option<PasswordFile>)> {
        let file = self.password_file.as_deref().map(PasswordFile::read).transpose()?;
        let password = match &file {
            Some(file) => file.password.clone(),
            None if self.askpass => self.typed_password.get_or_init(|| secrets::ask("Password")).clone()?,
            None => self.password.clone().unwrap_or_default().into_bytes(),
        };
        Ok((Some(password).filter(|password| !password.is_empty()), file))
    }

    pub(super) fn uses_tls(&self, config: &Config) -> bool {
        let has_name = self.peer_name.is_some() || self.sni.is_some();
        let is_requested = self.tls || self.cacert.is_some() || self.cert.is_some() || has_name;
        is_requested || config.tls_cluster || (config.port == 0 && config.tls_port != 0)
    }

    /// Overrides TLS directives with the options.
    pub(super) fn apply_tls(&self, config: &mut Config) -> Result<()> {
        if self.cert.is_some() != self.key.is_some() {
            bail!("--cert and --key must be given together");
        }
        if self.cert.is_some() {
            (config.tls_client_cert_file, config.tls_client_key_file) = Default::default();
        }
        let directives = [&mut config.tls_ca_cert_file, &mut config.tls_cert_file, &mut config.tls_key_file];
        for (directive, path) in directives.into_iter().zip([&self.cacert, &self.cert, &self.key]) {
            if let Some(path) = path {
                *directive = Text(std::path::absolute(path).at(path)?.into_os_string().into_vec());
            }
        }
        if let Some(name) = &self.peer_name {
            config.tls_expected_peer_name = Text::from(name.as_str());
        }
        Ok(())
    }

    /// Builds the dialer. In order of precedence, settings come from URLs, options, `config` and the environment.
    pub(super) fn dialer(&self, config: &Config, endpoints: &[&Endpoint]) -> Result<Dialer> {
        let mut urls =
            endpoints.iter().map(|url| (url.user.clone(), url.password.clone())).filter(|url| *url != (None, None));
        let url = urls.next().unwrap_or_default();
        if urls.any(|other| other != url) {
            bail!("the URLs have different credentials, but all nodes must accept the same");
        }
        let named_user = url.0.or(self.user.clone().map(String::into_bytes));
        let (password, file) = self.password()?;
        let password = url.1.or(password);
        let default_user = || b"default".to_vec();
        let user = named_user.clone().unwrap_or_else(default_user);
        let masteruser = if config.masteruser.is_empty() { default_user() } else { config.masteruser.to_vec() };
        // Fall back to `masterauth`, because ACL rules may have disabled the default user or replaced the password of
        // `requirepass`.
        let has_fallback = password.is_none() && named_user.is_none() && !config.masterauth.is_empty();
        let fallback = has_fallback.then(|| (masteruser.clone(), config.masterauth.to_vec()));
        let credentials = match password {
            Some(password) => Some((user, password)),
            None if user == b"default" && !config.requirepass.is_empty() => Some((user, config.requirepass.to_vec())),
            None if (named_user.is_none() || user == masteruser) && !config.masterauth.is_empty() => {
                Some((masteruser, config.masterauth.to_vec()))
            }
            None => match password_from_environment() {
                Some(password) => Some((user, password.as_bytes().to_vec())),
                None => named_user.is_some().then_some((user, Vec::new())),
            },
        };
        let mut config = config.clone();
        let mut tls = None;
        self.apply_tls(&mut config)?;
        if self.uses_tls(&config) || endpoints.iter().any(|endpoint| endpoint.tls) {
            let seed_host = endpoints.first().map(|endpoint| endpoint.address.host.as_str());
            tls = Some(TlsClient::new(config, self.sni.as_deref(), seed_host)?);
        }
        let fallbacks = fallback.into_iter().filter(|fallback| Some(fallback) != credentials.as_ref()).collect();
        let password_hints = file.iter().filter_map(PasswordFile::hint).collect();
        let timeout = Duration::from_secs(self.timeout.into());
        Ok(Dialer { credentials, fallbacks, password_hints, tls, unix_socket: None, timeout })
    }
}

/// The password in the variable of redis-cli or, if that is unset or empty, of valkey-cli.
fn password_from_environment() -> Option<OsString> {
    let redis = std::env::var_os("REDISCLI_AUTH");
    if redis.as_ref().is_some_and(|password| !password.is_empty()) {
        return redis;
    }
    let valkey = std::env::var_os("VALKEYCLI_AUTH");
    valkey.filter(|password| !password.is_empty()).or(redis)
}

/// Adds the option that would remedy a failed connection.
pub(super) fn with_missing_option(error: Error) -> Error {
    match error.tls_fault() {
        Some(TlsFault::CertificateRequired) => {
            error.with_hint("The server requires a client certificate; pass --cert and --key.")
        }
        Some(TlsFault::UnknownIssuer) => {
            error.with_hint("Pass --cacert, the certificate that signed the server's certificate.")
        }
        Some(TlsFault::WrongName) => error.with_hint(
            "If this is the right server, connect by a name that its certificate has, or pass that name with --peer-name.",
        ),
        None if error.code() == "NOAUTH" => {
            error.with_hint("Set RUSSET_PASSWORD, or pass --password-file or --config.")
        }
        None => error,
    }
}

/// User and password.
pub(super) type Credentials = Option<(Vec<u8>, Vec<u8>)>;

#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) credentials: Credentials,
    /// Further users and passwords to try if a node denies the login.
    pub(super) fallbacks: Vec<(Vec<u8>, Vec<u8>)>,
    /// What is odd in the password files, for the error after a rejected password.
    pub(super) password_hints: Vec<String>,
    tls: Option<TlsClient>,
    /// If set, every connection uses this Unix socket, whatever its address.
    pub(super) unix_socket: Option<PathBuf>,
    pub(super) timeout: Duration,
}

impl Dialer {
    pub(super) fn with_credentials(&self, credentials: Credentials) -> Dialer {
        Dialer { credentials, fallbacks: Vec::new(), ..self.clone() }
    }

    pub(super) fn without_tls(self) -> Dialer {
        Dialer { tls: None, ..self }
    }

    pub(super) fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether the server's certificate needs `tls-cluster-allow-legacy-certs` on the bus. None if it cannot be seen.
    pub(super) async fn has_legacy_certificate(&self, address: &Address) -> Option<bool> {
        let stream = tokio::time::timeout(self.timeout, self.tls.as_ref()?.connect(address)).await.ok()?.ok()?;
        let (_, session) = stream.get_ref();
        session.peer_certificates()?.first().map(crate::reactor::is_legacy_node_certificate)
    }

    /// Does the host report that no process listens at this address?
    pub(super) async fn is_refused(&self, address: &Address) -> bool {
        let opened = tokio::time::timeout(self.timeout, self.open(address)).await;
        matches!(opened, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
    }

    fn with_password_hints(&self, denial: Error) -> Error {
        // Protected mode denies a login whatever its password.
        if denial.code() == "DENIED" {
            return denial;
        }
        self.password_hints.iter().fold(denial, |denial, hint| denial.with_hint(hint))
    }

    async fn open(&self, address: &Address) -> std::io::Result<Box<dyn Stream>> {
        if let Some(path) = &self.unix_socket {
            return Ok(Box::new(UnixStream::connect(path).await?));
        }
        let Some(tls) = &self.tls else { return Ok(Box::new(connect_tcp(address).await?)) };
        Ok(Box::new(tls.connect(address).await?))
    }
}

impl Connector for Dialer {
    fn note_hostname(&self, address: &Address, hostname: &str) {
        if let Some(tls) = &self.tls {
            tls.note_hostname(address, hostname);
        }
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, Result<Connection>> {
        Box::pin(async move {
            let opened = tokio::time::timeout(self.timeout, self.open(address)).await;
            let stream = opened.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
                let target = self.unix_socket.as_ref().map_or(address.to_string(), |path| path.display().to_string());
                let transport = if self.tls.is_some() { " with TLS" } else { "" };
                let kind = match error.kind() {
                    // rustls reports a rejected certificate as invalid data.
                    std::io::ErrorKind::InvalidData => ErrorKind::Other,
                    std::io::ErrorKind::ConnectionRefused => ErrorKind::Connection(Fault::Refused),
                    std::io::ErrorKind::TimedOut => ErrorKind::Connection(Fault::TimedOut),
                    _ => ErrorKind::Connection(Fault::Other),
                };
                Error::new(kind, format!("cannot connect to {target}{transport}: {}", reason(&error))).caused_by(&error)
            })?;
            let mut connection = Connection::new(address.clone(), stream, self.timeout);
            let mut denial = None;
            for (user, password) in self.credentials.iter().chain(&self.fallbacks) {
                match log_in(&mut connection, user, password).await {
                    Err(error) if error.kind == ErrorKind::Denied => denial = denial.or(Some(error)),
                    Err(error) => return Err(error),
                    Ok(()) => {
                        connection.user = Some(user.clone());
                        return Ok(connection);
                    }
                }
            }
            match denial {
                Some(denial) => Err(self.with_password_hints(denial)),
                None => Ok(connection),
            }
        })
    }
}

/// Authenticates a connection. For the default user, AUTH is first sent without a user name, the only form that Redis 5
/// and many proxies accept. A superfluous password is not an error.
async fn log_in(connection: &mut Connection, user: &[u8], password: &[u8]) -> Result<()> {
    if user == b"default" {
        match connection.call_bytes(&[b"AUTH", password]).await {
            // Continue and authenticate by name, because a certificate may have logged the connection in as another
            // user.
            Err(error) if error.reply().contains("without any password configured") => {}
            // The denial of protected mode contains these words too.
            Err(error) if error.code() == "ERR" && error.reply().contains("no password is set") => {
                return Ok(());
            }
            Err(error) if error.reply() == "ERR invalid password" => {
                return Err(error.with_kind(ErrorKind::Denied));
            }
            result => return result.map(drop),
        }
    }
    connection.call_bytes(&[b"AUTH", user, password]).await.map(drop)
}
