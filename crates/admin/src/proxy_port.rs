//! Recognizes the proxy port of a cluster, which presents itself as a single server, and finds the node behind it.

use super::address::Address;
use super::client::{Client, Fields};
use super::connection::FrameExt;
use super::survey::Node;
use super::{Result, bail};

/// Was `node` queried through a proxy port? There, this connection itself counts as a proxy client.
pub async fn is_proxy_port(client: &Client, node: &Node) -> bool {
    if node.product().0 != "Russet" || node.info.number("cluster_enabled") == 1 {
        return false;
    }
    let info = client.fields(&node.address, &["INFO", "proxy"]).await;
    info.is_ok_and(|info| info.number("proxy_clients") > 0)
}

/// The ordinary port of the node that serves the proxy port at `proxy`. `listener` is its name in INFO: `tcp` or `tls`.
///
/// The node's own view of its IP address is tried first, because `proxy` may belong to a load balancer.
pub async fn ordinary_port(client: &Client, proxy: &Address, listener: &str) -> Result<Address> {
    let [info, connection] = client.pipeline(proxy, [&["INFO", "server"], &["CLIENT", "INFO"]]).await?;
    let info = Fields::parse(&info?);
    let mut cause = format!("the node has no {listener} port");
    if let Some(port) = listening_port(&info, listener) {
        let own_host = connection.ok().and_then(|line| local_host(&line.text()));
        let mut hosts = Vec::from_iter(own_host);
        hosts.push(proxy.host.clone());
        hosts.dedup();
        for host in hosts {
            let address = Address { host, port };
            match client.fields(&address, &["INFO", "server"]).await {
                Ok(found) if found.text("run_id") == info.text("run_id") => return Ok(address),
                Ok(_) => cause = format!("{address} is another server"),
                Err(error) => cause = error.message,
            }
        }
    }
    bail!("{proxy} is the proxy port of a cluster; give the ordinary port of a node, which was not found: {cause}")
}

/// The port in a line such as `listener0:name=tcp,bind=*,port=6379`.
fn listening_port(info: &Fields, listener: &str) -> Option<u16> {
    let prefix = format!("name={listener},");
    let mut lines = (0..).map_while(|index| info.0.get(&format!("listener{index}")));
    let line = lines.find(|line| line.starts_with(&prefix))?;
    line.rsplit_once("port=")?.1.parse().ok()
}

/// The server's end of the connection in a reply to CLIENT INFO.
fn local_host(line: &str) -> Option<String> {
    let address: Address = line.split(' ').find_map(|field| field.strip_prefix("laddr="))?.parse().ok()?;
    Some(address.host)
}
