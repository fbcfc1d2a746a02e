//! The directory of a local deployment. Several deployments may share it; each is named after its first port.
//!
//! ```text
//! 7000.json   the layout
//! 7000.conf   the configuration that all servers share
//! 7000/ ...   one directory per node: node.conf, node.conf.baseline, pid, log, output, data files
//! ```

use std::fmt;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::files::{is_node_dir, write_private};
use crate::admin::{Result, bail};
use crate::output::{PathContext, counted};
use crate::text_file;
use russet_protocols::cluster::BUS_PORT_DISTANCE;

const SENTINEL_COUNT: u16 = 3;
const SERVERS_MAX: u32 = 200;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) server_port: u16,
    pub(super) masters: u16,
    pub(super) replicas: u16,
    /// The port of the first sentinel. None for a cluster.
    pub(super) sentinel_port: Option<u16>,
    /// Whether `start` has ever succeeded. Later starts leave roles and membership unchanged.
    pub(super) is_formed: bool,
    /// Has `--proxy-port 0` disabled the proxy ports? This needs a separate flag, because in the stored configuration,
    /// 0 stands for automatic ports.
    #[serde(default)]
    pub(super) is_proxy_disabled: bool,
}

impl Layout {
    pub(super) const CLUSTER: Layout = Layout {
        server_port: 7000,
        masters: 3,
        replicas: 1,
        sentinel_port: None,
        is_formed: false,
        is_proxy_disabled: false,
    };
    pub(super) const SENTINEL: Layout =
        Layout { server_port: 6380, masters: 1, replicas: 2, sentinel_port: Some(26379), ..Layout::CLUSTER };

    pub(super) fn is_cluster(&self) -> bool {
        self.sentinel_port.is_none()
    }

    pub(super) fn first_port(&self) -> u16 {
        self.sentinel_port.unwrap_or(self.server_port)
    }

    pub(super) fn servers(&self) -> Range<u16> {
        self.server_port..self.server_port + self.masters * (self.replicas + 1)
    }

    pub(super) fn sentinels(&self) -> Range<u16> {
        self.sentinel_port.map_or(0..0, |first| first..first + SENTINEL_COUNT)
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = u16> {
        self.sentinels().chain(self.servers())
    }

    fn validate(self) -> Result<Layout> {
        let count = u32::from(self.masters) * (u32::from(self.replicas) + 1);
        if !(1..=SERVERS_MAX).contains(&count) {
            bail!("a local deployment has 1 to {SERVERS_MAX} servers");
        }
        let port_max =
            u16::MAX - (count as u16).max(SENTINEL_COUNT) - if self.is_cluster() { BUS_PORT_DISTANCE } else { 0 };
        if [self.server_port, self.first_port()].iter().any(|port| !(1..=port_max).contains(port)) {
            bail!("the first port must be from 1 to {port_max}");
        }
        if self.sentinels().any(|port| self.servers().contains(&port)) {
            bail!("the ports of the sentinels and the servers overlap");
        }
        Ok(self)
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(first) = self.sentinel_port {
            write!(f, "{SENTINEL_COUNT} sentinels on ports {first}-{}, ", self.sentinels().end - 1)?;
        }
        let masters = counted(self.masters, "master");
        let replicas = counted(self.masters * self.replicas, "replica");
        write!(f, "{masters} and {replicas} on ports {}-{}", self.server_port, self.servers().end - 1)
    }
}

pub(super) struct Deployment {
    pub(super) dir: PathBuf,
    pub(super) layout: Layout,
}

impl Deployment {
    /// Selects the stored deployment whose first port is `port`, or else the only stored deployment. `apply_options`
    /// applies the command line's options to a layout.
    pub(super) fn open(
        dir: &Path,
        port: Option<u16>,
        default: Layout,
        apply_options: &dyn Fn(Layout) -> Layout,
    ) -> Result<Deployment> {
        let mut stored = Vec::new();
        for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")?.parse::<u16>().ok()).is_some() {
                let layout = serde_json::from_slice::<Layout>(&text_file::read(&path)?);
                stored.push(layout.map_err(|error| format!("{}: {error}", path.display()))?.validate()?);
            }
        }
        let mut candidates = stored.iter().filter(|layout| {
            layout.is_cluster() == default.is_cluster() && port.is_none_or(|port| port == layout.first_port())
        });
        let layout = apply_options(*candidates.next().unwrap_or(&default)).validate()?;
        if candidates.next().is_some() {
            bail!("{} contains several deployments; select one with --port", dir.display());
        }
        if let Some(other) = stored
            .iter()
            .find(|other| **other != layout && other.ports().any(|port| layout.ports().any(|own| own == port)))
        {
            bail!("{} already contains {other}; destroy that deployment, or choose another --dir", dir.display());
        }
        Ok(Deployment { dir: dir.to_owned(), layout })
    }

    /// The deployment whose shared configuration is this file.
    pub(super) fn of_config(path: &Path) -> Option<Deployment> {
        let layout: Layout = serde_json::from_slice(&text_file::read(&path.with_extension("json")).ok()?).ok()?;
        Some(Deployment { dir: path.parent()?.to_owned(), layout: layout.validate().ok()? })
    }

    /// Takes a lock that excludes other commands until the result is dropped. Returns None if the directory does not
    /// exist.
    pub(super) fn lock(&self) -> Result<Option<File>> {
        if !self.dir.exists() {
            return Ok(None);
        }
        let dir = File::open(&self.dir).at(&self.dir)?;
        dir.lock().at(&self.dir)?;
        Ok(Some(dir))
    }

    pub(super) fn config_path(&self) -> PathBuf {
        self.dir.join(format!("{}.conf", self.layout.first_port()))
    }

    pub(super) fn layout_path(&self) -> PathBuf {
        self.config_path().with_extension("json")
    }

    pub(super) fn node_dir(&self, port: u16) -> PathBuf {
        self.dir.join(port.to_string())
    }

    /// The directories in which `start` has run a node.
    pub(super) fn node_dirs(&self) -> Vec<PathBuf> {
        self.layout.ports().map(|port| self.node_dir(port)).filter(|dir| is_node_dir(dir)).collect()
    }

    pub(super) fn save(&self, layout: Layout) -> Result<()> {
        write_private(&self.layout_path(), format!("{:#}\n", serde_json::json!(layout)).as_bytes())
    }

    /// Removes the deployment. Only files that `start` has created are deleted.
    pub(super) fn remove(&self) -> Result<()> {
        self.node_dirs().iter().try_for_each(|dir| fs::remove_dir_all(dir).at(dir))?;
        if self.layout_path().exists() {
            [self.config_path(), self.layout_path()]
                .iter()
                .filter(|path| path.exists())
                .try_for_each(|path| fs::remove_file(path).at(path))?;
        }
        // An error is ignored, so that the directory stays if it contains anything else.
        let _ = fs::remove_dir(&self.dir);
        Ok(())
    }
}
