# scripts/release builds this package from the unpacked tarball, and defines russet_root and russet_version.

# The program keeps its symbol table for crash reports.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: russet
Version: %{russet_version}
Release: 1
Summary: Cache server for the Redis protocol
License: MIT OR Apache-2.0
Requires(pre): /usr/sbin/groupadd /usr/sbin/useradd
Suggests: rclone
# RPM 4.19 and later make a package require the owners of its files.
Provides: user(russet) group(russet)

%description
Serves the clients, configurations and files of Redis and Valkey. It does not
fork to save, and keeps its pauses short.

%install
cp -a "%{russet_root}/." "%{buildroot}"
cd "%{buildroot}"
mkdir -p var/lib/russet usr/share/licenses/russet
mv usr/share/doc/russet/LICENSE-* usr/share/doc/russet/THIRD-PARTY-NOTICES usr/share/licenses/russet
rm usr/share/doc/russet/copyright
mv usr/share/zsh/vendor-completions usr/share/zsh/site-functions

%pre
getent group russet >/dev/null || groupadd --system russet
if ! getent passwd russet >/dev/null; then
  useradd --system --gid russet --home-dir /var/lib/russet --no-create-home --shell /usr/sbin/nologin russet
fi

%post
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  # A server or sentinel restarts only if the new program accepts its configuration.
  systemctl try-restart $(/usr/lib/russet/check-services) russet-relay.service russet-invalidator.service ||
    echo 'The restart failed; see journalctl.' >&2
fi
[ "$1" != 1 ] || echo 'Start the server with: systemctl enable --now russet'

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl disable --now russet-backup.timer || true
  systemctl stop russet-backup.service russet-backup-upload.service || true
  systemctl disable --now russet-invalidator.service russet-relay.service russet.service russet-sentinel.service || true
  systemctl stop 'russet@*.service' || true
  systemctl disable russet@.service || true
fi

%postun
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi

%files
/usr/bin/russet
/usr/bin/russet-bucket
/usr/bin/russet-scheduled-backup
/usr/lib/russet
/usr/lib/systemd/system/russet*
/usr/share/bash-completion/completions/russet
/usr/share/fish/vendor_completions.d/russet.fish
/usr/share/zsh/site-functions/_russet
%doc /usr/share/doc/russet
%doc /usr/share/man/man1/russet*
%license /usr/share/licenses/russet
%dir %attr(750, russet, russet) /var/lib/russet
# The configuration may hold passwords, and CONFIG REWRITE writes there.
%dir %attr(750, russet, russet) /etc/russet
%config(noreplace) %attr(640, russet, russet) /etc/russet/*.conf
