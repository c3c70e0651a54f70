//! Downloads host parts from the copy of upstream's layout.

use super::*;
use crate::image::HostPart;

fn needs(parts: &[HostPart], architecture: Architecture) -> Needs {
    Needs {
        root: false,
        parts: parts.iter().map(|part| (*part, architecture)).collect(),
    }
}

fn files(directory: &Utf8Path) -> Vec<String> {
    let entries = directory.read_dir_utf8().unwrap().flatten();
    let mut names: Vec<_> = entries.map(|it| it.file_name().to_owned()).collect();
    names.sort();
    names
}

const DOWNLOADED: [HostPart; 6] = [
    HostPart::Kubernetes,
    HostPart::Containerd,
    HostPart::CniPlugins,
    HostPart::Etcd,
    HostPart::NodeImages,
    HostPart::ControlPlaneImages,
];

#[test]
fn host_parts_from_upstream_need_neither_go_nor_debian() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let request = project.request(Source::Upstream, mirror.base());
    let request = request.with_needs(needs(&DOWNLOADED, Architecture::Amd64));
    let image = request.complete(None).unwrap();
    assert!(image.is_in_store() && !image.has_root());
    assert_eq!(image.source(), Source::Upstream);
    assert_eq!(image.version(), Some(KubernetesVersion::default()));
    let listed = |part| files(image.host_part(part, Architecture::Amd64).unwrap()).join(" ");
    let expected = "crictl kubeadm kubectl kubelet";
    assert_eq!(listed(HostPart::Kubernetes), expected);
    assert_eq!(listed(HostPart::CniPlugins), "bridge");
    assert!(listed(HostPart::NodeImages).contains("image-kube-proxy-"));
    assert!(!listed(HostPart::NodeImages).contains("apiserver"));
    assert!(listed(HostPart::ControlPlaneImages).contains("image-etcd-"));
    for stored in project.store().list().unwrap() {
        let name = stored.path.name();
        assert!(!name.starts_with("go-") && !name.contains("root"), "{name}");
    }
}

#[test]
fn an_image_gains_only_the_parts_that_it_lacks() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let complete = |base: &str, part, image| {
        let request = project.request(Source::Auto, base);
        let request = request.with_needs(needs(&[part], Architecture::Amd64));
        request.complete(image).unwrap()
    };
    let first = complete(mirror.base(), HostPart::Etcd, None);
    let pins = Pins::of(&project.directory).unwrap().upstream;
    assert_eq!((pins.files.len(), pins.images.len()), (2, 0), "{pins:?}");
    first.program("kubelet", Architecture::Amd64).unwrap_err();

    let second = complete(mirror.base(), HostPart::Kubernetes, Some(first));
    for (name, content) in [("etcdutl", "etcd-v3/etcdutl"), ("kubelet", "kubelet")] {
        let path = second.program(name, Architecture::Amd64).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), content);
    }
    fs::remove_file(project.lock_file()).unwrap();
    let offline = complete(&closed_port(), HostPart::Etcd, Some(second.clone()));
    assert_eq!(offline, second);
}

#[test]
fn arm64_has_its_own_pins_files_and_manifests() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let request = project.request(Source::Auto, mirror.base());
    let request = request.with_needs(needs(&DOWNLOADED, Architecture::Arm64));
    let node = request.complete(None).unwrap();
    project.assert_reported("only upstream has runc for arm64");
    let runc = node.program("runc", Architecture::Arm64).unwrap();
    assert_eq!(fs::read_to_string(runc).unwrap(), "runc.arm64");
    node.program("runc", Architecture::Amd64).unwrap_err();

    let pins = Pins::of(&project.directory).unwrap().upstream;
    let keys = Vec::from_iter(pins.files.into_keys()).join("\n");
    for key in [
        "/bin/linux/arm64/kubelet",
        "containerd-static-2.4.2-linux-arm64.tar.gz",
        "cni-plugins-linux-arm64-v",
        ".0-linux-arm64.tar.gz",
    ] {
        assert!(keys.contains(key), "{key} in {keys}");
    }
    let name = format!(
        "registry.k8s.io/kube-proxy:v{}",
        KubernetesVersion::default()
    );
    let archive = fs::read(node.archive_for(&name, Architecture::Arm64).unwrap()).unwrap();
    let has = |blob: &[u8]| archive.windows(blob.len()).any(|bytes| bytes == blob);
    let [_, (_, amd64), ..] = image("kube-proxy");
    assert!(has(&for_arm64(&amd64).1) && !has(&amd64));
}

#[test]
fn a_build_of_runc_for_arm64_is_refused_before_anything_is_stored() {
    let project = Project::new();
    let request = project.request(Source::Build, &closed_port());
    let request = request.with_needs(needs(&DOWNLOADED, Architecture::Arm64));
    let error = request.complete(None).unwrap_err().to_string();
    assert!(error.contains("`source: upstream`"), "{error}");
    assert!(project.store().list().unwrap().is_empty());
}

#[test]
fn a_cluster_that_is_too_old_gets_the_tools_for_a_backup() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let request = project.request(Source::Upstream, mirror.base());
    let request = request.for_version(KubernetesVersion::any("1.27.3").unwrap());
    let request = request.with_needs(needs(&[HostPart::Backup], Architecture::Amd64));
    let parts = request.resolve().unwrap().host_parts(&lock()).unwrap();
    let inputs = parts[1].1.inputs();
    let names = Vec::from_iter(inputs.iter().filter_map(|it| it.name().split('-').next()));
    assert_eq!(names, ["age", "etcdctl", "etcdutl"]);
    let text = fs::read_to_string(project.lock_file()).unwrap();
    assert!(text.contains("etcd-io") && !text.contains("1.27"), "{text}");
}
