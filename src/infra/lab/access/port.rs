//! The lab service behind one entry of `ports`.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_clients::kubernetes::{Backends, Kubernetes};
use regent_model::config::{PortMapping, PortTarget};
use regent_model::event::chain;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use super::routes::{self, EntryNode};
use crate::lab::LabPaths;
use crate::lab::services::{Service, Services, read_config, relay};

/// This service's name as an argument of `regent lab-service`.
pub const KIND: &str = "port";

/// The pause between two lookups of a Service. It bounds how long a recreated Service is unreachable.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of attempts per connection. It exceeds the number of nodes, because a healthy node may still pick a pod
/// of a dead one.
const ATTEMPTS: usize = 40;

#[derive(Debug, Serialize, Deserialize)]
struct Config {
    mapping: PortMapping,
    network: Utf8PathBuf,
    nodes: Utf8PathBuf,
    kubeconfig: Utf8PathBuf,
}

/// The lab service for a mapping.
pub(super) fn service(services: &Services, paths: &LabPaths, mapping: &PortMapping) -> Service {
    let config = Config {
        mapping: mapping.clone(),
        network: services.network(),
        nodes: routes::nodes_file(services),
        kubeconfig: paths.kubeconfig(),
    };
    Service::regent(&super::service_name(mapping.listen()), KIND, &config)
}

/// Runs the service that the file describes. Returns only if it cannot start.
pub fn run(config: &Utf8Path) -> io::Result<()> {
    let port = Port {
        config: read_config(config)?,
        client: RefCell::default(),
        backends: RefCell::default(),
        connections: Cell::default(),
    };
    let namespaces = [None, Some(port.config.network.as_path())];
    relay::run_in(port.config.mapping.listen(), namespaces, async |listener| {
        tokio::join!(relay::serve(listener, || port.connect()), port.follow());
    })
}

struct Port {
    config: Config,
    client: RefCell<Option<Kubernetes>>,
    /// The last answer of the API. It keeps the port working while the API is down.
    backends: RefCell<Option<Backends>>,
    /// The number of connections so far, which spreads them over the nodes.
    connections: Cell<usize>,
}

/// One way to the target: a destination, and the source address that selects the node to go through.
type Path = (SocketAddrV4, Ipv4Addr);

impl Port {
    async fn connect(&self) -> io::Result<TcpStream> {
        let nodes: Vec<EntryNode> = read_config(&self.config.nodes)?;
        let paths = match &self.config.mapping.target {
            PortTarget::Node { node_port } => {
                let path = |node: &EntryNode| {
                    (
                        SocketAddrV4::new(node.address, *node_port),
                        Ipv4Addr::UNSPECIFIED,
                    )
                };
                nodes.iter().map(path).collect()
            }
            PortTarget::Service { service, port } => {
                let known = self.backends.borrow().clone();
                let backends = match known {
                    // The Service may have been created a moment ago.
                    None | Some(Backends::Missing(_)) => {
                        self.look_up(service, port.as_deref()).await?
                    }
                    Some(known) => known,
                };
                paths_to(backends, &nodes)?
            }
        };
        let number = self.connections.get();
        self.connections.set(number.wrapping_add(1));
        let first = number % paths.len().max(1);
        let attempts = paths
            .iter()
            .cycle()
            .skip(first)
            .take(ATTEMPTS.max(paths.len()));
        relay::first_to_answer(attempts.copied().map(dial)).await
    }

    /// Keeps the Service's backends current.
    async fn follow(&self) {
        while let PortTarget::Service { service, port } = &self.config.mapping.target {
            // The next connection reports the error if it has no earlier answer to use.
            let _ = self.look_up(service, port.as_deref()).await;
            sleep(LOOKUP_INTERVAL).await;
        }
    }

    async fn look_up(&self, service: &str, port: Option<&str>) -> io::Result<Backends> {
        // A client is kept only after a success, so that a renewed kubeconfig is read.
        let kept = self.client.take();
        let ask = async {
            let client = match kept {
                Some(client) => client,
                None => Kubernetes::connect(&self.config.kubeconfig).await?,
            };
            let backends = client.backends(service, port).await;
            backends.map(|backends| (client, backends))
        };
        let answer = timeout(LOOKUP_TIMEOUT, Box::pin(ask)).await?;
        let (client, backends) = answer.map_err(|error| io::Error::other(chain(&error)))?;
        self.client.replace(Some(client));
        self.backends.replace(Some(backends.clone()));
        Ok(backends)
    }
}

fn paths_to(backends: Backends, nodes: &[EntryNode]) -> io::Result<Vec<Path>> {
    match backends {
        Backends::ClusterIp(address) => {
            Ok(nodes.iter().map(|node| (address, node.source())).collect())
        }
        Backends::Endpoints(endpoints) => {
            // A pod's answer leaves through its own node, so the request must enter there.
            let path = |(address, host): (SocketAddrV4, Option<String>)| {
                let node = nodes.iter().find(|node| Some(&node.name) == host.as_ref());
                Some((address, node.or(nodes.first())?.source()))
            };
            Ok(endpoints.into_iter().filter_map(path).collect())
        }
        Backends::Missing(why) => Err(io::Error::other(why)),
    }
}

async fn dial((destination, source): Path) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if !source.is_unspecified() {
        socket.bind((source, 0).into())?;
    }
    socket.connect(destination.into()).await
}
