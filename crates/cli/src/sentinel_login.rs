//! The options for sentinels whose login differs from that of the servers.

use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::Args;

use super::dialer::Dialer;
use super::password_file::PasswordFile;
use crate::admin::Result;

#[derive(Args, Clone)]
pub(super) struct SentinelLogin {
    /// ACL user on the sentinels
    #[arg(long, value_name = "USER")]
    sentinel_user: Option<String>,
    /// Read the sentinels' password from a file [default: RUSSET_SENTINEL_PASSWORD]
    #[arg(long, value_name = "FILE")]
    sentinel_password_file: Option<PathBuf>,
}

impl SentinelLogin {
    /// A copy of `general` with the sentinels' login. None if neither a user nor a password is given.
    pub(super) fn dialer(&self, general: &Dialer) -> Result<Option<Dialer>> {
        let file = self.sentinel_password_file.as_deref().map(PasswordFile::read).transpose()?;
        let hint = file.as_ref().and_then(PasswordFile::hint);
        let password = match file {
            Some(file) => file.password,
            None => std::env::var_os("RUSSET_SENTINEL_PASSWORD").unwrap_or_default().into_vec(),
        };
        if password.is_empty() && self.sentinel_user.is_none() {
            return Ok(None);
        }
        let user = self.sentinel_user.as_deref().unwrap_or("default");
        let mut dialer = general.with_credentials(Some((user.into(), password)));
        // The hint of the general login stays, because a denial may come from a server that was taken for a sentinel.
        dialer.password_hints.extend(hint);
        Ok(Some(dialer))
    }
}
