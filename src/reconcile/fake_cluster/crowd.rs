//! Hundreds of workers for a fake cluster, to measure how regent's work grows.
//!
//! Each is a copy of `w1`: it has the same plan and disk, and its own Node, Lease, pods and SSH session. One SSH server
//! answers for all of them with what `w1` has answered to the same script, so no process runs per worker.

use std::collections::HashMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::symlink;
use std::sync::Arc;

use futures::FutureExt as _;
use regent_infra::node::{Node, pool};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_testing::sshd::{Output, Shell, Sshd, Work};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};

use super::bench::Bench;
use crate::actions::addons;
use crate::lookup::connect_api;

/// A healthy cluster with many workers.
pub(super) struct Crowd {
    pub(super) site: Site,
    /// The server of all copies.
    pub(super) sshd: Sshd,
    /// The number of commands that the copies have received.
    pub(super) commands: Arc<watch::Sender<usize>>,
}

impl Crowd {
    /// Grows a running bench to this number of nodes, and records that plan as applied. `cluster.yaml` could not
    /// describe more than 224 workers.
    pub(super) async fn new(bench: &Bench, nodes: usize) -> Self {
        let (mut site, truth) = (bench.site(), &bench.truth);
        let model = site.plan.workers().next().unwrap().clone();
        let secrets = site.lab.secrets().clone();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port());
        let (host, commands) = (&secrets.hosts[&model.name], Arc::new(watch::Sender::new(0)));
        let shell = replaying(site.nodes[&model.name].clone());
        let sshd = Sshd::serve(
            listener,
            &host.private,
            &secrets.client.public,
            shell,
            Arc::clone(&commands),
        );

        for number in site.plan.nodes.len()..nodes {
            let name: NodeName = format!("copy{number}").parse().unwrap();
            if !truth.disk(&name).exists() {
                symlink(model.name.as_str(), truth.disk(&name)).unwrap();
            }
            fs::write(truth.root.join(format!("cluster/nodes/{name}")), "").unwrap();
            truth.running.lock().unwrap().insert(name.clone());
            bench.add(name.as_str());
            let session = Node::at(&name, address, &secrets.client, host).unwrap();
            site.nodes.insert(name.clone(), session);
            site.plan.nodes.push(NodePlan {
                name,
                pod_subnet: None,
                ..model.clone()
            });
        }
        pool::share_connections(site.plan.workers().map(|node| &site.nodes[&node.name]));
        site.lab.record_final_plan(&site.plan).unwrap();
        let kubernetes = connect_api(&site).await.unwrap();
        addons::ensure(&site.plan, &kubernetes).await.unwrap();
        Self {
            site,
            sshd,
            commands,
        }
    }
}

/// Runs each distinct script once on the model, and repeats its output from then on.
fn replaying(model: Node) -> Shell {
    let outputs = Arc::new(Mutex::new(HashMap::<Vec<u8>, Output>::new()));
    Arc::new(move |_: &str| {
        let (model, outputs) = (model.clone(), Arc::clone(&outputs));
        Some(Work::Whole(Box::new(move |script| {
            async move {
                let mut outputs = outputs.lock().await;
                if let Some(output) = outputs.get(&script) {
                    return output.clone();
                }
                let run = model.script(String::from_utf8(script.clone()).unwrap());
                let output = run.output().await.unwrap();
                let output = Output {
                    status: output.status,
                    stdout: output.stdout,
                    stderr: output.stderr,
                };
                outputs.insert(script, output.clone());
                output
            }
            .boxed()
        })))
    })
}
