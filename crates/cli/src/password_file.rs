//! Reads the files of `--password-file` and similar options. A password may have any bytes, so nothing but a byte-order
//! mark and the final line breaks is removed. What looks like an accident is reported when a server rejects the password.

use std::path::{Path, PathBuf};

use super::text_file;
use crate::admin::{Result, bail};

pub(super) struct PasswordFile {
    path: PathBuf,
    pub(super) password: Vec<u8>,
}

impl PasswordFile {
    pub(super) fn read(path: &Path) -> Result<PasswordFile> {
        let mut password = text_file::read(path)?;
        while password.pop_if(|byte| matches!(byte, b'\r' | b'\n')).is_some() {}
        if password.is_empty() {
            bail!("{}: the password file is empty", path.display());
        }
        Ok(PasswordFile { path: path.to_owned(), password })
    }

    /// The likely reason why a server rejects this password. It never quotes the password.
    pub(super) fn hint(&self) -> Option<String> {
        let oddity = invisible_oddity(&self.password).or_else(|| visible_oddity(&self.password))?;
        Some(format!("The password file {} {oddity}, which counts as part of the password.", self.path.display()))
    }

    /// Fails for a new password that differs from what an editor shows, because no client would know it.
    pub(super) fn require_as_shown(&self) -> Result<()> {
        if let Some(oddity) = invisible_oddity(&self.password) {
            bail!("{}: the file {oddity}; it must contain only the new password", self.path.display());
        }
        Ok(())
    }
}

fn invisible_oddity(password: &[u8]) -> Option<&'static str> {
    let text = String::from_utf8_lossy(password);
    if text.contains(['\r', '\n']) {
        let lines = text.split(['\r', '\n']).filter(|line| !line.chars().all(is_invisible));
        return Some(if lines.count() > 1 { "has several lines" } else { "has an extra line that looks empty" });
    }
    if text.ends_with([' ', '\t']) {
        Some("ends with a space or a tab")
    } else if text.starts_with([' ', '\t']) {
        Some("begins with a space or a tab")
    } else if text.starts_with(is_invisible) || text.ends_with(is_invisible) {
        Some("begins or ends with an invisible character")
    } else {
        None
    }
}

fn visible_oddity(password: &[u8]) -> Option<&'static str> {
    let Ok(text) = str::from_utf8(password) else { return Some("has a byte that is not UTF-8") };
    let is_quoted = text.starts_with(['"', '\'', '“', '‘']) && text.ends_with(['"', '\'', '”', '’']);
    let name = text.split([' ', '=']).next().unwrap_or_default();
    let settings = ["requirepass", "masterauth", "RUSSET_PASSWORD", "RUSSET_SENTINEL_PASSWORD", "REDISCLI_AUTH"];
    if is_quoted {
        Some("has a pair of quotes")
    } else if settings.contains(&name) && name != text {
        Some("begins with the name of a setting")
    } else if text.contains(|letter| letter != ' ' && is_invisible(letter)) {
        Some("has an invisible character")
    } else {
        None
    }
}

/// White space, control characters, and the characters without width that text from a web page brings along.
fn is_invisible(letter: char) -> bool {
    letter.is_whitespace() || letter.is_control() || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}
