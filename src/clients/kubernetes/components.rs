//! The Kubernetes versions of the control plane's static pods.

use k8s_openapi::api::core::v1::Pod;
use regent_model::config::KubernetesVersion;

use super::{Kubernetes, KubernetesError, SYSTEM};

/// kubeadm's name for the API server's pod and image.
pub const API_SERVER: &str = "kube-apiserver";

/// The static pods that have the version of Kubernetes. etcd has its own.
const STATIC_PODS: [&str; 3] = [API_SERVER, "kube-controller-manager", "kube-scheduler"];

/// A part of Kubernetes on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Component {
    /// Its name, such as `kube-apiserver` or `kubelet`.
    pub name: &'static str,
    /// The node that runs it.
    pub node: String,
    /// Its version.
    pub version: KubernetesVersion,
}

/// The name and version of the control-plane component in an image. None for another image, or a tag that is no version.
pub fn control_plane_image(image: &str) -> Option<(&'static str, KubernetesVersion)> {
    let (name, tag) = image.split('@').next()?.rsplit_once(':')?;
    let name = name.rsplit('/').next()?;
    let component = STATIC_PODS.into_iter().find(|it| name.starts_with(it))?;
    Some((component, KubernetesVersion::release(tag)?))
}

impl Kubernetes {
    /// Lists the API servers, controller managers and schedulers, by their mirror pods.
    pub async fn control_plane(&self) -> Result<Vec<Component>, KubernetesError> {
        let labels = format!("component in ({})", STATIC_PODS.join(", "));
        let pods = self.list(self.api(SYSTEM), &labels, "list pods").await?;
        let components = pods.into_iter().filter_map(|pod: Pod| {
            let spec = pod.spec?;
            let mut images = spec.containers.iter().filter_map(|it| it.image.as_deref());
            let (name, version) = images.find_map(control_plane_image)?;
            let node = spec.node_name?;
            Some(Component {
                name,
                node,
                version,
            })
        });
        Ok(components.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tag_of_a_control_plane_image_is_a_version() {
        let version = KubernetesVersion::any("1.36.3").unwrap();
        for (image, component) in [
            ("registry.k8s.io/kube-apiserver:v1.36.3", Some(API_SERVER)),
            (
                "r:5000/k8s/kube-apiserver-amd64:v1.36.3_x",
                Some(API_SERVER),
            ),
            ("kube-scheduler:v1.36.3@sha256:0a", Some("kube-scheduler")),
            ("r:5000/kube-apiserver@sha256:0a", None),
            ("registry.k8s.io/kube-apiserver:latest", None),
            ("ghcr.io/kube-vip/kube-vip:v1.36.3", None),
        ] {
            let expected = component.map(|name| (name, version));
            assert_eq!(control_plane_image(image), expected, "{image}");
        }
    }
}
