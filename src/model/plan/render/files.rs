//! Every generated file, for a review or a diff.

use camino::{Utf8Path, Utf8PathBuf};

use crate::config::yaml;
use crate::config::{CertificateMode, Connect, Driver};
use crate::plan::render::kubeadm::{self, InitSecrets, JoinSecrets};
use crate::plan::render::libvirt::{self, MachineFiles, volume};
use crate::plan::{self, NodePlan, NodeRole, Plan};
use crate::xml::XmlError;

/// An error in rendering a plan's files.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// A kubeadm document could not be written.
    #[error("cannot write a kubeadm document")]
    Kubeadm(#[from] yaml::Error),
    /// A libvirt document could not be written.
    #[error("cannot write a libvirt document")]
    Libvirt(#[from] XmlError),
}

/// Returns the relative path and text of every generated file, sorted by path:
///
/// - `steps.txt`: the expected steps, in one possible order
/// - `libvirt/network.xml`, `libvirt/<node>.xml`: `LAB` stands for the lab's directory and `STORE` for build outputs.
///   Virtual machines are shown with KVM; with emulation, the type and kernel arguments differ
/// - `libvirt/pool.xml`, `libvirt/<node>-disk.xml`: the storage on a remote host
/// - `nodes/<node>/root/…`: the files that `up` writes on the node
/// - `nodes/<node>/kubeadm-init.yaml`, `kubeadm-etcd.yaml`, or `kubeadm-join.yaml` and `discovery.conf`, with
///   placeholders for secrets and the CA
/// - `addons/<name>.yaml`: the objects of each add-on
/// - `manifests/…`: the user's manifests
pub fn files(plan: &Plan, foreseen: &[String]) -> Result<Vec<(Utf8PathBuf, String)>, FilesError> {
    let mut steps = String::new();
    // Writing to a string cannot fail.
    let _ = plan::steps(foreseen, &mut steps);
    let mut files: Vec<(Utf8PathBuf, String)> = vec![("steps.txt".into(), steps)];
    let remote = plan.connect.remote().is_some();
    let libvirt_has_them = plan.connect != Connect::Machines;
    if libvirt_has_them {
        let network = libvirt::network(None, &plan.network)?;
        files.push(("libvirt/network.xml".into(), network));
    }
    if remote {
        files.push(("libvirt/pool.xml".into(), volume::pool()?));
    }
    for node in &plan.nodes {
        if remote {
            let name = volume::of_domain(&node.domain, libvirt::DISK);
            // The size of the disk in the store, which this pure function cannot read.
            let disk = volume::overlay_volume(&name, 6 << 30, &volume::path("STORE-disk"))?;
            files.push((format!("libvirt/{}-disk.xml", node.name).into(), disk));
        }
        if libvirt_has_them {
            let domain = domain(plan, node)?;
            files.push((format!("libvirt/{}.xml", node.name).into(), domain));
        }
        let directory = Utf8PathBuf::from(format!("nodes/{}", node.name));
        for file in &node.files {
            let path = directory.join(format!("root{}", file.path));
            files.push((path, file.content.clone()));
        }
        let kubeadm = kubeadm(plan, node)?.into_iter();
        files.extend(kubeadm.map(|(name, text)| (directory.join(name), text)));
    }
    for addon in plan.enabled_addons() {
        let path = format!("addons/{}.yaml", addon.name());
        files.push((path.into(), super::addons::manifest(plan, addon)?));
    }
    for (name, text) in &plan.manifests {
        files.push((format!("manifests/{name}").into(), text.clone()));
    }
    files.sort();
    Ok(files)
}

fn domain(plan: &Plan, node: &NodePlan) -> Result<String, XmlError> {
    let directory = Utf8Path::new("LAB/nodes").join(node.name.as_str());
    match plan.driver {
        Driver::Lxc => libvirt::lxc_domain(None, plan, node, &directory),
        Driver::Qemu => {
            let (kernel, initrd, files) = match plan.connect.remote() {
                Some(_) => (
                    volume::path("STORE-kernel"),
                    volume::path("STORE-initrd"),
                    MachineFiles::volumes(&node.domain),
                ),
                None => (
                    "STORE/kernel".into(),
                    "STORE/initrd".into(),
                    MachineFiles::below(&directory),
                ),
            };
            let machine = libvirt::Machine {
                accelerator: libvirt::Accelerator::Kvm,
                kernel: &kernel,
                initrd: &initrd,
                files: &files,
            };
            libvirt::qemu_domain(None, plan, node, &machine)
        }
    }
}

fn kubeadm(plan: &Plan, node: &NodePlan) -> Result<Vec<(&'static str, String)>, yaml::Error> {
    let secrets = InitSecrets::placeholder();
    let first = plan
        .control_plane()
        .find(|node| node.kind().is_installed_by_regent());
    Ok(match (node.role, node.number) {
        (NodeRole::LoadBalancer, _) => Vec::new(),
        (NodeRole::Etcd, number) => {
            let joined = (number > 1).then_some("the members and this one");
            let config = kubeadm::etcd_member(plan, node, &secrets, joined)?;
            vec![("kubeadm-etcd.yaml", config)]
        }
        (NodeRole::ControlPlane, _) if first == Some(node) => {
            vec![("kubeadm-init.yaml", kubeadm::init(plan, node, &secrets)?)]
        }
        (role, _) => {
            let upload =
                role == NodeRole::ControlPlane && plan.certificates == CertificateMode::Upload;
            let secrets = JoinSecrets {
                token: secrets.token,
                ca: b"the cluster's CA certificate".to_vec(),
                certificate_key: upload.then_some(secrets.certificate_key),
            };
            vec![
                ("kubeadm-join.yaml", kubeadm::join(plan, node, &secrets)?),
                ("discovery.conf", kubeadm::discovery(plan, &secrets.ca)?),
            ]
        }
    })
}
