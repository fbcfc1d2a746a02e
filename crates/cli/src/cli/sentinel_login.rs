//! The options for sentinels whose login differs from that of the servers.

use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::Args;

use super::dialer::{Credentials, read_password_file};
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
    /// None if neither a user nor a password is given.
    pub(super) fn credentials(&self) -> Result<Credentials> {
        let password = match &self.sentinel_password_file {
            Some(path) => read_password_file(path)?,
            None => std::env::var_os("RUSSET_SENTINEL_PASSWORD").unwrap_or_default().into_vec(),
        };
        if password.is_empty() && self.sentinel_user.is_none() {
            return Ok(None);
        }
        let user = self.sentinel_user.as_deref().unwrap_or("default");
        Ok(Some((user.into(), password)))
    }
}
