//! The finding about a `requirepass` that has no effect, because a `user default` line or the ACL file sets another
//! password. Its operator may believe that the old password has been replaced.

use super::Checker;
use super::Severity::Warning;
use crate::address::Address;
use crate::client::Fields;

impl Checker<'_> {
    pub(super) fn ignored_password(&mut self, address: &Address, info: &Fields) {
        if info.number("requirepass_ignored") == 0 {
            return;
        }
        let is_sentinel = info.0.contains_key("sentinel_masters");
        let (role, rewrite, apply) = if is_sentinel {
            ("sentinel ", "SENTINEL FLUSHCONFIG", "ACL SETUSER default resetpass '>NEW'")
        } else {
            ("", "CONFIG REWRITE", "CONFIG SET requirepass NEW")
        };
        let message = format!(
            "{role}{address} ignores its requirepass, because a `user default` line or its ACL file sets another password"
        );
        let mut remedy = format!(
            "To keep the password that is in force, run `russet cli {address} {rewrite}`, which drops the requirepass \
             line. To apply the other password, first run `russet cli {address} {apply}`, and with an ACL file also \
             ACL SAVE."
        );
        if is_sentinel {
            remedy += &format!(
                " A sentinel without sentinel-pass keeps the line, because it logs in to the others with that password. \
                 To drop it, first give it their password: `russet cli {address} SENTINEL CONFIG SET sentinel-pass \
                 PASSWORD`."
            );
        }
        self.add(Warning, "ignored-password", message, &remedy);
    }
}
